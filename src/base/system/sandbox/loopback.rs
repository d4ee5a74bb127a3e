//! Sets up the loopback device of a new network. The numbers and layouts are those of `rtnetlink(7)`.

use std::{io, net::IpAddr};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, recv, send, socket};

/// The same in every network.
const DEVICE_INDEX: u32 = 1;

const HEADER_BYTES: usize = 16;
const RTM_NEWLINK: u16 = 16;
const RTM_NEWADDR: u16 = 20;
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_REPLACE: u16 = 0x100;
const NLM_F_CREATE: u16 = 0x400;
const IFF_UP: u32 = 0x1;
const IFA_LOCAL: u16 = 2;
const IFA_F_NODAD: u8 = 0x2;

pub(super) fn bring_up() -> io::Result<()> {
    // `ifinfomsg`: family and type, index, flags, and the flags to change.
    let link = [0, DEVICE_INDEX, IFF_UP, IFF_UP].map(u32::to_ne_bytes);
    request(RTM_NEWLINK, 0, link.as_flattened())
}

/// Gives the device this address, unless it has it.
pub(super) fn add_address(address: IpAddr) -> io::Result<()> {
    let (family, octets) = match address {
        _ if address.is_loopback() => return Ok(()),
        IpAddr::V4(address) => (AddressFamily::INET, address.octets().to_vec()),
        IpAddr::V6(address) => (AddressFamily::INET6, address.octets().to_vec()),
    };
    // `ifaddrmsg`: family, length of the prefix, flags, scope and index. Then an attribute: length, type and value.
    let mut body = vec![family.as_raw() as u8, 8 * octets.len() as u8, IFA_F_NODAD, 0];
    body.extend(DEVICE_INDEX.to_ne_bytes());
    body.extend((4 + octets.len() as u16).to_ne_bytes());
    body.extend(IFA_LOCAL.to_ne_bytes());
    body.extend(octets);
    request(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, &body)
}

fn request(kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
    // `nlmsghdr`: length, type, flags, and two numbers that may be 0.
    let mut message = ((HEADER_BYTES + body.len()) as u32).to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend((flags | NLM_F_REQUEST | NLM_F_ACK).to_ne_bytes());
    message.resize(HEADER_BYTES, 0);
    message.extend(body);
    let kernel = socket(AddressFamily::NETLINK, SocketType::RAW, None)?;
    send(&kernel, &message, SendFlags::empty())?;

    // After its header, the answer has the error's negative number.
    let mut answer = [0; HEADER_BYTES + 4];
    recv(&kernel, &mut answer, RecvFlags::empty())?;
    let [.., a, b, c, d] = answer;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}
