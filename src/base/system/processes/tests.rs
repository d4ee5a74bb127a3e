//! Reads real processes.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
};

use super::*;

fn own_id() -> i32 {
    std::process::id().cast_signed()
}

#[test]
fn a_grandchild_is_found_and_measured_whatever_bytes_its_name_has() {
    let script = r#"(printf 'a) b\303' >/proc/self/comm; echo named; read -r _); true"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut shell = shell.spawn().unwrap();
    BufReader::new(shell.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();

    let family = family(ProcessEntry::read(own_id()).unwrap().session);

    let fork = family.iter().find(|process| process.parent == shell.id().cast_signed()).unwrap();
    assert!(fork.is_fork && fork.runs());
    assert!(memory(fork.id, SharedPages::InFull).own_kib > 0);
    assert_eq!(own_descendants().contains(&fork.id), shows_children());
    assert!(!own_descendants().contains(&own_id()));
    // This closes the input, which ends both.
    shell.wait().unwrap();
    assert!(!fork.runs());
}

#[test]
fn a_socket_shows_its_listening_port_or_its_peer() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let client = TcpStream::connect(address).unwrap();

    let own = sockets(own_id()).collect();

    let ports = listening_ports(Some(&own));
    assert!(ports.contains(&address.port()));
    assert!(!ports.contains(&client.local_addr().unwrap().port()));
    assert!(peers(&own).contains(&address));
    assert!(listening_ports(None).contains(&address.port()));
    assert!(listening_ports(Some(&BTreeSet::new())).is_empty());
}
