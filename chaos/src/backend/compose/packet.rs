//! The parts of IPv4 and TCP that the relay needs.

use std::net::Ipv4Addr;

const TCP: u8 = 6;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// `None` unless the packet is IPv4.
pub(super) fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    packet.first().filter(|first| *first >> 4 == 4)?;
    field::<4>(packet, 16).map(Ipv4Addr::from)
}

/// The reply of a host that does not know the connection of a TCP segment.
pub(super) fn reset(packet: &[u8]) -> Option<Vec<u8>> {
    packet.get(9).filter(|protocol| **protocol == TCP)?;
    let segment = packet.get(usize::from(packet.first()? & 0xf) * 4..)?;
    let flags = segment.get(13).filter(|flags| *flags & RST == 0)?;
    // Only a SYN lacks an acknowledgement.
    let (numbers, flags) = if flags & ACK == 0 {
        ([[0; 4], u32::from_be_bytes(field(segment, 4)?).wrapping_add(1).to_be_bytes()], RST | ACK)
    } else {
        ([field(segment, 8)?, [0; 4]], RST)
    };
    let addresses = [packet.get(16..20)?, packet.get(12..16)?].concat();
    // Both headers up to their checksums.
    let ip: &[u8] = &[0x45, 0, 0, 40, 0, 0, 0, 0, 64, TCP];
    let tcp = [segment.get(2..4)?, segment.get(..2)?, numbers.as_flattened(), &[0x50, flags, 0, 0]].concat();
    let tcp_checksum = checksum(&[&addresses, &[0, TCP, 0, 20], &tcp]);
    Some([ip, &checksum(&[ip, &addresses]), &addresses, &tcp, &tcp_checksum, &[0, 0]].concat())
}

/// The Internet checksum of an even number of bytes.
fn checksum(parts: &[&[u8]]) -> [u8; 2] {
    let sum = parts.concat().as_chunks().0.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    (!sum).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_returns_to_the_sender_with_the_number_that_it_expects() {
        let ip = [0x45, 0, 0, 40, 0, 0, 0, 0, 64, TCP, 0, 0, 192, 0, 2, 1, 192, 0, 2, 2];
        for (flags, expect) in [(ACK, [0, 0, 0, 9, 0, 0, 0, 0]), (0x02, [0, 0, 0, 0, 0, 0, 0, 8])] {
            let packet = [ip, [0, 1, 0, 2, 0, 0, 0, 7, 0, 0, 0, 9, 0x50, flags, 0, 0, 0, 0, 0, 0]].concat();
            let reply = reset(&packet).unwrap();
            assert_eq!(destination(&reply), Some(Ipv4Addr::new(192, 0, 2, 1)));
            assert_eq!(field(&reply, 20), Some([0, 2, 0, 1]));
            assert_eq!(field(&reply, 24), Some(expect));
            assert_eq!(checksum(&[&reply[..20]]), [0, 0]);
            assert_eq!(checksum(&[&reply[12..], &[0, TCP, 0, 20]]), [0, 0]);
            assert_eq!(reset(&reply), None);
            assert_eq!(reset(&packet[..30]), None);
        }
    }
}
