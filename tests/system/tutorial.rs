//! Types the commands of `docs/tutorial.md` into one shell, and compares their output with the page.

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use harness::{DEADLINE, NodeProcess, holds_within, manual::root};
use tempfile::TempDir;
use tokio::time::sleep;

/// The shell has its own ports, and nothing outlives it.
const ISOLATED: [&str; 5] = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// A reader types more slowly than a test, so these commands are repeated until they show what the page says.
const LOOKS: [&str; 3] = ["apolo status", "apolo logs", "apolo events"];

/// Each look starts a process, which takes processor time from the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(300);

/// A shell in the tutorial's folder.
struct Terminal {
    shell: NodeProcess,
    place: TempDir,
    typed: usize,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_step_prints_what_the_page_shows() {
    let Some(mut terminal) = Terminal::open() else { return };
    let page = fs::read_to_string(root().join("docs/tutorial.md")).unwrap();
    let blocks = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    let blocks: Vec<_> = blocks.collect();
    let folder = terminal.place.path().join("bot");
    assert!(blocks.iter().filter(|(kind, _)| *kind == "text").count() > 5);

    for (at, &(kind, text)) in blocks.iter().enumerate() {
        let shown =
            blocks.get(at + 1).filter(|block| block.0 == "text").map_or("", |block| block.1);
        match kind {
            "js" => fs::write(folder.join(text.split_whitespace().nth(1).unwrap()), text).unwrap(),
            "sh" if text == "npm install discord.js\n" => {
                symlink(root().join("tests/libraries/node_modules"), folder.join("node_modules"))
                    .unwrap();
            }
            "sh" => terminal.expect(text, shown).await,
            _ => {}
        }
    }
}

#[test]
fn only_times_process_ids_and_marked_lines_may_differ() {
    let printed = "2026-01-02T03:04:05.678Z  up\nnode-1[77] 3 of 3\nmore\n";

    assert!(agrees("2027-01-01T00:00:00.000Z up\nnode-1[4711] 3 of 3\n…\n", printed));
    assert!(agrees("…\nnode-1[1] 3 …\nmore\n", printed));
    for wrong in ["", "…\nnode-1[1] 2 of 3\n…\n", "…\nnode-2[1] …\n…\n", "…\nnode-1[1] 3 of 3\n"]
    {
        assert!(!agrees(wrong, printed), "{wrong}");
    }
}

impl Terminal {
    /// `None` if the test is skipped.
    fn open() -> Option<Self> {
        let tried = Command::new("unshare").args(ISOLATED).args(["ip", "link"]).output();
        if !tried.is_ok_and(|output| output.status.success()) {
            skips::skip("the tutorial needs root, unshare and ip");
            return None;
        }
        skips::installs("npm", "tests/libraries").then_some(())?;
        let place = TempDir::new().expect("a folder");
        let folder = place.path().join("bot");
        let screen = place.path().join("screen");
        fs::create_dir(&folder).expect("a folder");
        let screen = File::create(screen).expect("a file");
        let built = Path::new(env!("CARGO_BIN_EXE_apolo")).parent().expect("a folder").display();
        let mut shell = Command::new("unshare");
        shell
            .args(ISOLATED)
            .args(["sh", "-c", "ip link set lo up && exec bash"])
            .current_dir(folder);
        shell.env_clear().env("PATH", format!("{built}:{}", env::var("PATH").unwrap_or_default()));
        shell.envs(["HOME", "TMPDIR"].map(|name| (name, place.path())));
        shell.stdin(Stdio::piped()).stdout(screen.try_clone().expect("a file")).stderr(screen);
        Some(Self { shell: NodeProcess::start(&mut shell), place, typed: 0 })
    }

    async fn expect(&mut self, commands: &str, shown: &str) {
        let mut printed = self.run(commands).await;
        if commands.lines().all(|line| LOOKS.iter().any(|prefix| line.starts_with(prefix))) {
            let looks_again = async || {
                if !agrees(shown, &printed) {
                    sleep(LOOK_EVERY).await;
                    printed = self.run(commands).await;
                }
                agrees(shown, &printed)
            };
            let _ = holds_within(DEADLINE, looks_again).await;
        }
        if !agrees(shown, &printed) {
            let logs = self.run("tail -n 20 */*.log\n").await;
            panic!("{commands}\nprints\n\n{printed}\ninstead of\n\n{shown}\n{logs}");
        }
    }

    /// Returns what the commands have printed. The shell's own notes on its jobs are left out.
    async fn run(&mut self, commands: &str) -> String {
        self.typed += 1;
        let begin = format!("begin {}.", self.typed);
        let end = format!("end {}.", self.typed);
        let mut input = self.shell.0.stdin.as_ref().expect("it is piped");
        writeln!(input, "echo {begin}\n{{ {commands}}} </dev/null\necho {end}").expect("it runs");
        let screen = || fs::read_to_string(self.place.path().join("screen")).expect("text");
        assert!(holds_within(DEADLINE, async || screen().contains(&end)).await, "{}", screen());
        let screen = screen();
        let lines = screen
            .lines()
            .skip_while(|line| *line != begin)
            .skip(1)
            .take_while(|line| *line != end);
        lines
            .filter(|line| !line.starts_with("bash: line ") || !line.contains(" Killed "))
            .flat_map(|line| [line, "\n"])
            .collect()
    }
}

/// Whether the page shows this output. `…` stands for any lines if it is alone, and else for any words.
fn agrees(shown: &str, printed: &str) -> bool {
    let lines = |text: &str| -> Vec<Vec<String>> {
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        lines.map(|line| line.split_whitespace().map(steady).collect()).collect()
    };
    let same_words = |one: &Vec<String>, other: &Vec<String>| {
        fits(one, other, &|word: &String| word == "…", &|one: &String, other: &String| {
            one == other
        })
    };
    fits(
        &lines(shown),
        &lines(printed),
        &|line: &Vec<String>| line.len() == 1 && line[0] == "…",
        &same_words,
    )
}

fn fits<T>(
    pattern: &[T],
    items: &[T],
    is_gap: &dyn Fn(&T) -> bool,
    same: &dyn Fn(&T, &T) -> bool,
) -> bool {
    let Some((first, rest)) = pattern.split_first() else { return items.is_empty() };
    if is_gap(first) {
        return (0..=items.len()).any(|skipped| fits(rest, &items[skipped..], is_gap, same));
    }
    items.first().is_some_and(|item| same(first, item)) && fits(rest, &items[1..], is_gap, same)
}

/// A word without the digits of a time or a process id.
fn steady(word: &str) -> String {
    let is_time = word.starts_with("20") && word.ends_with('Z');
    let from = if is_time { Some(0) } else { word.find('[') };
    let (kept, rest) = word.split_at(from.unwrap_or(word.len()));
    format!("{kept}{}", rest.replace(|character: char| character.is_ascii_digit(), ""))
}
