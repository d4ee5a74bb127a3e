//! Three machines on a bridge, each a network namespace with its own host name.

use std::{
    env,
    process::{Command, Stdio},
};

use crate::{binary::send_signal, nodes::name, said};

/// The test's own address on the bridge.
pub(super) const OWN_HOST: [u8; 4] = [10, 0, 0, 254];

/// With its own process ids, nothing outlives a test.
const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Connects the machines to a bridge, where the test has its Discord.
const NETWORK: &str = r#"
mount -t tmpfs none /run
echo "127.0.0.1 localhost" >/run/hosts
ip link set lo up
# Without an address of its own, the bridge would change it with its ports.
ip link add lan up address 02:00:00:00:00:01 type bridge
ip address add 10.0.0.254/24 dev lan
for n in 1 2 3; do
  ip netns add node-$n
  ip link add node-$n up master lan type veth peer name eth0 netns node-$n
  ip -n node-$n address add 10.0.0.$n/24 dev eth0
  ip -n node-$n link set eth0 up
  ip -n node-$n link set lo up
  echo "10.0.0.$n node-$n" >>/run/hosts
done
mount --bind /run/hosts /etc/hosts
IN_TEST_NETWORK=1 "$@"
"#;

/// Runs the program that follows as an argument in a new network with the three machines.
pub fn isolated() -> Command {
    let mut command = Command::new("unshare");
    command.args(NAMESPACES).args(["sh", "-ec", NETWORK, "sh"]);
    command
}

/// Whether this process runs there.
pub fn is_inside() -> bool {
    env::var_os("IN_TEST_NETWORK").is_some()
}

/// Whether this test is in its own network. If not, this runs it there, and the caller has nothing more to do.
pub(super) fn is_isolated() -> bool {
    if is_inside() {
        return true;
    }
    if !isolated().arg("true").output().is_ok_and(|output| output.status.success()) {
        skips::skip("three machines need root, unshare, and ip with bridges");
        return false;
    }
    let thread = std::thread::current();
    let mut test = isolated();
    test.arg(env::current_exe().expect("a path")).args([
        "--include-ignored",
        "--nocapture",
        "--exact",
    ]);
    let output = test.args(thread.name()).stderr(Stdio::inherit()).output().expect("it starts");
    assert!(said(&output).contains("ok. 1 passed"), "{}", said(&output));
    false
}

pub(crate) const fn host(nth: usize) -> [u8; 4] {
    [10, 0, 0, nth as u8 + 1]
}

/// The words that run the command after them on a machine.
pub(crate) fn enter(nth: usize) -> Vec<String> {
    let name = name(nth);
    let script = "hostname \"$0\"; exec \"$@\"";
    let words = ["ip", "netns", "exec", &name, "unshare", "--uts", "sh", "-ec", script, &name];
    words.map(str::to_owned).into()
}

/// Takes a machine off the bridge, or puts it back. Its packets vanish, and no socket gets an error.
pub(super) fn set_silent(nth: usize, is_silent: bool) {
    let words: &[_] = if is_silent { &["nomaster"] } else { &["master", "lan"] };
    let done = Command::new("ip").args(["link", "set", &name(nth)]).args(words).status();
    assert!(done.expect("it has made the network").success());
}

/// Kills every process of a machine.
pub(super) fn kill_all(nth: usize) {
    let listed = Command::new("ip").args(["netns", "pids", &name(nth)]).output();
    for process in said(&listed.expect("it has made the network")).split_whitespace() {
        send_signal(process.parse().expect("a process id"), "KILL");
    }
}
