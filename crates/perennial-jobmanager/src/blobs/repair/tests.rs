use super::super::tests::{Group, blob};
use super::*;

/// What the first member finds.
async fn look(group: &Group) -> Lists {
    let mut lists = Lists::default();
    lists.note(group.handles[0].lists(&group.members).await, Instant::now());
    lists
}

fn roster(group: &Group) -> Roster {
    Roster { this: JobManagerId(1), leader: Some(JobManagerId(1)), members: group.members.clone() }
}

#[tokio::test]
async fn copies_of_a_lost_member_are_made_again_and_a_new_voter_gets_its_part() {
    let mut group = Group::start(4, &[]).await;
    group.members[3].voter = false;
    let (state, other) = (group.put(2, b"state").await.unwrap(), group.put(2, b"other").await.unwrap());
    let named = Named::from([(state.digest, Some(5)), (other.digest, None)]);
    let mut lists = look(&group).await;
    assert_eq!(find_short(&named, &lists, &roster(&group)), []);
    group.stop(3);
    while lists.silent.is_empty() {
        lists = look(&group).await;
    }
    assert!(lists.may_grow(Instant::now()) && !lists.may_grow(Instant::now() + SILENCE_MAX));
    let short = find_short(&named, &lists, &roster(&group));
    let reasons = make_copies(&group.handles[0], &roster(&group), short, &mut lists).await;
    assert_eq!((reasons, find_short(&named, &lists, &roster(&group))), (Vec::new(), Vec::new()));
    for file in [state, other] {
        assert!(group.holders(file).iter().filter(|number| [1, 2].contains(number)).count() == 2);
    }

    group.members[3].voter = true;
    let short = find_short(&named, &lists, &roster(&group));
    assert_eq!(make_copies(&group.handles[0], &roster(&group), short, &mut lists).await, Vec::<String>::new());
    assert!([state, other].iter().all(|file| group.holders(*file).contains(&4)), "three of four have it");
}

#[tokio::test]
async fn a_member_that_comes_back_has_what_it_had_and_lacks_what_it_missed() {
    let mut group = Group::start(3, &[]).await;
    let old = group.put(1, b"old").await.unwrap();
    group.stop(3);
    let new = group.put(1, b"new").await.unwrap();
    assert_eq!((group.holders(old), group.holders(new)), (vec![2, 3], vec![1, 2]));
    group.restart(3).await;
    let mut lists = look(&group).await;
    while !lists.silent.is_empty() {
        lists = look(&group).await;
    }
    assert!(lists.files[&JobManagerId(3)].keys().eq([&old.digest]));
    let named = Named::from([(old.digest, Some(3)), (new.digest, Some(3))]);
    assert_eq!(find_short(&named, &lists, &roster(&group)), [], "both have two copies");
}

#[tokio::test]
async fn a_file_of_another_length_is_no_copy() {
    let group = Group::start(3, &[]).await;
    let file = group.put(1, b"state").await.unwrap();
    let mut lists = look(&group).await;
    lists.files.get_mut(&JobManagerId(3)).unwrap().insert(file.digest, 4);
    let short = find_short(&Named::from([(file.digest, Some(5))]), &lists, &roster(&group));
    let [Short { copies: 1, from, to, .. }] = &short[..] else { panic!("{short:?}") };
    assert!(from == &[JobManagerId(2)] && to.contains(&JobManagerId(3)));
    assert_eq!(blob(b"state"), file);
}

#[tokio::test]
async fn a_damaged_file_is_copied_again() {
    let group = Group::start(3, &[]).await;
    let file = group.put(1, b"state").await.unwrap();
    group.handles[1].store.damage(file.digest);
    super::super::scrub::pass(&group.handles[1].store, |_| true).await;
    let (named, mut lists) = (Named::from([(file.digest, Some(5))]), look(&group).await);
    let short = find_short(&named, &lists, &roster(&group));
    assert_eq!(make_copies(&group.handles[0], &roster(&group), short, &mut lists).await, Vec::<String>::new());
    assert_eq!(group.holders(file), [2, 3]);
    assert_eq!(group.handles[0].repaired_count.load(Ordering::Relaxed), 1);
    assert_eq!(group.handles[1].read_whole(file.digest).await.unwrap(), b"state");
}

#[tokio::test]
async fn a_file_whose_holders_are_both_lost_has_no_copy_and_says_who_is_missing() {
    let group = Group::start(3, &[]).await;
    let file = group.put(1, b"state").await.unwrap();
    [2, 3].into_iter().for_each(|number| group.stop(number));
    let mut lists = look(&group).await;
    while lists.silent.len() < 2 {
        lists = look(&group).await;
    }
    let short = find_short(&Named::from([(file.digest, Some(5))]), &lists, &roster(&group));
    assert!(matches!(&short[..], [Short { copies: 0, from, .. }] if from.is_empty()), "{short:?}");
    let lost = group.handles[0].read_whole(file.digest).await.unwrap_err();
    assert!(lost.contains("jm-2") && lost.contains("jm-3"), "{lost}");
}

#[test]
fn few_files_are_counted_often() {
    assert_eq!([0, 20_000, 1_000_000].map(|files| pause(files).as_secs()), [5, 20, 60]);
}

#[test]
fn voters_do_not_change_while_a_silent_voter_may_have_the_last_copy() {
    // The third member is being removed.
    let member = |id| Member {
        id: JobManagerId(id),
        name: format!("jm-{id}"),
        address: String::new(),
        voter: id != 3,
        lag: None,
    };
    let roster = Roster { this: JobManagerId(1), leader: Some(JobManagerId(1)), members: [1, 2, 3].map(member).into() };
    // (who has a file that is short, who is silent, what the refusal says)
    for (holders, silent, refusal) in [
        (None, &[2][..], None),
        (Some(&[][..]), &[2, 3], Some("jm-2 may have them")),
        (Some(&[]), &[2], Some("jm-2 may have them")),
        (Some(&[]), &[3], None),
        (Some(&[]), &[], None),
        (Some(&[3]), &[], Some("too few copies")),
    ] {
        let ids = |ids: &[u64]| ids.iter().copied().map(JobManagerId).collect();
        let short = holders.map(|from| Short { file: blob(b"state"), copies: 0, from: ids(from), to: Vec::new() });
        let repaired = Repaired { short: Vec::from_iter(short), silent: ids(silent), ..Repaired::default() };
        match (repaired.allows_change(&roster), refusal) {
            (Ok(()), None) => {}
            (Err(said), Some(refusal)) if said.contains(refusal) => {}
            (verdict, _) => panic!("{holders:?}, {silent:?}: {verdict:?}"),
        }
    }
}
