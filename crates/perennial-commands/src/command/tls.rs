//! `perennial tls`: a CA of the cluster's own, and certificates by it.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

use crate::args::TlsCommand;
use crate::failure::{Exit, Failure};
use crate::output;

/// How long the CA is believed. With another one all processes have to be changed at once.
const CA_VALID: Duration = Duration::days(3650);

/// How long a certificate is.
const CERTIFICATE_VALID: Duration = Duration::days(365);

/// Clocks of other machines may be behind.
const CLOCKS: Duration = Duration::hours(1);

/// What every process can be reached by from its own machine.
const THIS_MACHINE: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Who may read the files: of keys their owner, of certificates everybody.
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// Stands in a certificate's file between its last day and its names, which a renewal takes from there.
const FOR: &str = " for ";

pub(crate) fn run(command: TlsCommand) -> Result<Exit, Failure> {
    match command {
        TlsCommand::Init { dir, hosts } => init(&Files::of(&dir)?, hosts),
        TlsCommand::Renew { dir, hosts } => renew(&Files::of(&dir)?, hosts),
    }
}

/// The names are those of a Kubernetes secret of type `kubernetes.io/tls`.
struct Files {
    dir: PathBuf,
    ca: PathBuf,
    ca_key: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    fn of(dir: &Path) -> anyhow::Result<Self> {
        // It goes into configurations, which are read elsewhere.
        let dir = std::path::absolute(dir).with_context(|| format!("cannot use {}", dir.display()))?;
        let file = |name: &str| dir.join(name);
        let (ca, ca_key, certificate, key) = (file("ca.crt"), file("ca.key"), file("tls.crt"), file("tls.key"));
        Ok(Self { dir, ca, ca_key, certificate, key })
    }
}

fn init(files: &Files, mut hosts: Vec<String>) -> Result<Exit, Failure> {
    let all = [&files.ca, &files.ca_key, &files.certificate, &files.key];
    if let Some(there) = all.into_iter().find(|path| path.exists()) {
        let error = anyhow::anyhow!("{} already exists; nothing was changed", there.display());
        let hint = "perennial tls renew issues a new certificate from the same CA; for another CA choose another --dir";
        return Err(Failure::new(Exit::Refused, error).hint(hint));
    }
    hosts.extend(THIS_MACHINE.map(str::to_owned));
    hosts.push(rustix::system::uname().nodename().to_string_lossy().into_owned());
    let now = OffsetDateTime::now_utc();
    let (ca_key, key) = (new_key()?, new_key()?);
    let ca = authority(now);
    let ca_text = ca.self_signed(&ca_key).context("cannot create a CA")?.pem();
    let ca_until = ca.not_after.date();
    let ca_key_text = ca_key.serialize_pem();
    let certificate = certificate(&key, &Issuer::new(ca, ca_key), &distinct(hosts), now)?;
    std::fs::create_dir_all(&files.dir).with_context(|| format!("cannot create {}", files.dir.display()))?;
    write(&files.ca_key, SECRET, &ca_key_text)?;
    write(&files.key, SECRET, &key.serialize_pem())?;
    write(&files.certificate, PUBLIC, &certificate.text)?;
    write(&files.ca, PUBLIC, &ca_text)?;
    let (dir, until, hosts) = (files.dir.display(), certificate.until, certificate.hosts.join(", "));
    output::line(format_args!(
        "Created a certificate authority and a certificate in {dir}:\n\
         \x20 ca.crt   the CA certificate that processes and clients trust, valid until {ca_until}\n\
         \x20 tls.crt  the certificate of all processes, valid until {until}, for {hosts}\n\
         \x20 tls.key  its private key: anyone who has it can join the cluster\n\
         \x20 ca.key   the CA's private key, needed for renewals: keep it safe, and off the cluster's machines\n\
         \n\
         Copy ca.crt, tls.crt and tls.key to every machine of the cluster and add to each configuration:\n\
         \n\
         security.ssl.dir: {dir}\n\
         \n\
         Clients elsewhere need only ca.crt:\n\
         \n\
         security.ssl.rest.enabled: true\n\
         security.ssl.rest.truststore: {}\n\
         \n\
         Before {until}: perennial tls renew --dir {dir}",
        files.ca.display()
    ))?;
    Ok(Exit::Done)
}

/// A new certificate for the same key, so that there is one file to replace, at once and on one machine after the other.
fn renew(files: &Files, mut hosts: Vec<String>) -> Result<Exit, Failure> {
    let read = |path: &Path| {
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
        let hint = "set --dir to the directory that perennial tls init created, including its ca.key";
        text.map_err(|error| Failure::of_file(Exit::Failed, error).hint(hint))
    };
    let key_of = |path: &Path| -> Result<KeyPair, Failure> {
        Ok(KeyPair::from_pem(&read(path)?).with_context(|| format!("{} is not a valid key", path.display()))?)
    };
    let (ca_key, key) = (key_of(&files.ca_key)?, key_of(&files.key)?);
    if hosts.is_empty() {
        let before = read(&files.certificate)?;
        let names = before.lines().next().and_then(|line| line.split_once(FOR)).map(|(_, names)| names);
        let Some(names) = names else {
            let error = anyhow::anyhow!("the certificate file {} does not list its hosts", files.certificate.display());
            return Err(Failure::new(Exit::Usage, error).hint("specify the hosts with --hosts NAME,…"));
        };
        hosts = names.split(',').map(str::to_owned).collect();
    } else {
        hosts.extend(THIS_MACHINE.map(str::to_owned));
    }
    let now = OffsetDateTime::now_utc();
    let certificate = certificate(&key, &Issuer::new(authority(now), ca_key), &distinct(hosts), now)?;
    let new = files.certificate.with_extension("new");
    // Of an earlier attempt that was interrupted.
    _ = std::fs::remove_file(&new);
    write(&new, PUBLIC, &certificate.text)?;
    let replaced = std::fs::rename(&new, &files.certificate);
    replaced.with_context(|| format!("cannot replace {}", files.certificate.display()))?;
    output::line(format_args!(
        "Renewed {} until {}, for {}.\n\
         Copy it to every machine of the cluster. Processes reload it automatically, without a restart.",
        files.certificate.display(),
        certificate.until,
        certificate.hosts.join(", ")
    ))?;
    Ok(Exit::Done)
}

fn new_key() -> anyhow::Result<KeyPair> {
    KeyPair::generate().context("the cryptography library cannot generate a private key")
}

/// The same each time but for its days, so that its key is all that a renewal needs.
fn authority(now: OffsetDateTime) -> CertificateParams {
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, "Perennial cluster CA");
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    (ca.not_before, ca.not_after) = (now - CLOCKS, now + CA_VALID);
    ca
}

/// A certificate as it stands in its file.
struct Certificate {
    text: String,
    until: time::Date,
    hosts: Vec<String>,
}

fn certificate(
    key: &KeyPair,
    issuer: &Issuer<'_, KeyPair>,
    hosts: &[String],
    now: OffsetDateTime,
) -> Result<Certificate, Failure> {
    let wrong = |error: rcgen::Error| {
        let error = anyhow::Error::from(error).context(format!("cannot create a certificate for {}", hosts.join(",")));
        Failure::new(Exit::Usage, error)
            .hint("--hosts takes names and addresses without ports, such as jm-1,*.example.org,10.0.0.7")
    };
    let mut params = CertificateParams::new(hosts).map_err(wrong)?;
    params.distinguished_name.push(DnType::CommonName, "Perennial cluster");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    (params.not_before, params.not_after) = (now - CLOCKS, now + CERTIFICATE_VALID);
    let until = params.not_after.date();
    let pem = params.signed_by(key, issuer).map_err(wrong)?.pem();
    let text = format!("Perennial cluster until {until}{FOR}{}\n{pem}", hosts.join(","));
    Ok(Certificate { text, until, hosts: hosts.to_vec() })
}

/// Without spaces, empty ones and doubles.
fn distinct(hosts: Vec<String>) -> Vec<String> {
    let mut distinct: Vec<String> = Vec::new();
    for host in hosts {
        let host = host.trim().to_owned();
        if !host.is_empty() && !distinct.contains(&host) {
            distinct.push(host);
        }
    }
    distinct
}

/// Writes a file that is not there yet.
fn write(path: &Path, mode: u32, text: &str) -> anyhow::Result<()> {
    let created = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let written = created.and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.with_context(|| format!("cannot write {}", path.display()))
}
