//! Checks the structure of the code: imports point downward, each foreign crate is used only in its own folders,
//! conditions and assignments are written plainly, and each folder has a description.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use apolo_base::log::LogTarget;

/// The folders of `src/`. Their manifests say which may import which.
const CRATES: [&str; 8] =
    ["app", "base", "consensus", "discord", "ports", "services", "shards", "simulator"];

/// What each module may import. Every module may also import `crypto`, `hooks`, `log` and `page_style`.
const MAY_IMPORT: &[(&str, &str)] = &[
    ("config", "model data_dir"),
    ("telemetry", "model config"),
    ("state", "model codec"),
    ("placement", "model state"),
    ("backup", "model state"),
    ("store", "model codec data_dir"),
    ("transport", "model vital data_dir"),
    ("cluster", "model vital codec store transport"),
    ("lease", "model system vital codec state"),
    ("raft", "model vital codec state store transport"),
    ("promises", "model codec state lease raft transport"),
    ("invite", "data_dir model codec state raft transport cluster"),
    ("ipc", "model codec state transport"),
    ("batcher", "model state raft"),
    ("kv", "model state raft lease batcher"),
    ("gateway", "model"),
    ("identify", "model codec state raft gateway transport"),
    ("guilds", "model vital"),
    ("simulator", "model system data_dir"),
    // Its tests render metrics.
    ("jobs", "model telemetry vital state raft lease batcher kv"),
    ("lookup", "model codec state gateway guilds ipc"),
    ("bot", "model state gateway guilds ipc lookup kv jobs lease"),
    ("standby", "model vital codec state guilds transport"),
    ("held", "model config gateway"),
    ("backlog", "model state gateway guilds bot held"),
    ("control", "model vital codec state placement raft lease promises identify transport"),
    (
        "agent",
        "model vital codec state placement raft ipc lookup kv jobs gateway guilds bot backlog \
         standby lease promises transport",
    ),
    ("timeline", "model state"),
    ("api", "model state jobs timeline"),
    ("paths", "model codec state transport gateway api"),
    ("listener", "model system"),
    ("http", "model system vital state timeline api listener"),
    ("groups", "model gateway guilds lease bot api"),
    (
        "consumer",
        "model vital state gateway guilds lease ipc jobs bot agent api listener groups data_dir",
    ),
    (
        "relay",
        "model codec data_dir state raft transport gateway guilds backlog agent groups paths",
    ),
    ("reshard", "model codec state raft transport gateway agent"),
    // Its tests run against the simulator's rate limits.
    ("rest_limit", "model codec lease raft transport api simulator"),
    // `config` has the names of intents, for messages to the operator.
    (
        "proxy",
        "model vital config state gateway guilds bot agent listener groups lease backlog relay \
         rest_limit paths ipc lookup held codec transport data_dir",
    ),
    (
        "node",
        "data_dir model vital config telemetry state placement store raft ipc lookup kubernetes \
         kv jobs gateway identify guilds bot control agent api http consumer listener proxy \
         groups backlog held reshard relay rest_limit backup paths cluster lease promises transport \
         invite simulator timeline standby commit",
    ),
    (
        "fuzz",
        "model config state store backup transport cluster lease promises raft invite ipc \
         lookup gateway identify guilds held jobs bot control standby consumer reshard relay \
         rest_limit proxy paths node simulator",
    ),
    ("supervisor", "data_dir model config state node"),
    ("apolo", "model config telemetry ipc jobs gateway bot node"),
    // `lease` has the clock that continues while the machine is suspended.
    (
        "cli",
        "data_dir model system config telemetry state lease gateway bot agent api http consumer \
         backup node supervisor timeline transport simulator commit",
    ),
];

/// The folders in which each foreign crate may be used, so that an upgrade of the crate changes few folders.
const HOMES: &[(&str, &[&str])] = &[
    ("sled", &["store"]),
    ("openraft", &["raft"]),
    ("twilight_gateway", &["gateway"]),
    // Its types are part of the API for bots, so folders that handle events or intents may use them.
    ("twilight_model", &["gateway", "simulator", "bot", "lookup", "agent", "node", "cli"]),
    // Outside of `codec`, only for sequences of values without a version, and for files with their own header.
    ("postcard", &["codec", "state", "store", "transport", "backup"]),
    ("quinn", &["transport"]),
    ("quinn_proto", &["transport"]),
    ("hickory_resolver", &["cluster"]),
    ("multer", &["held"]),
    ("croner", &["jobs"]),
    // Outside of `transport`, only for servers that stand in for Discord.
    ("rcgen", &["transport", "simulator", "gateway"]),
    ("rustls_native_certs", &["gateway"]),
    ("x509_parser", &["transport"]),
    ("socket2", &["transport", "listener", "cli"]),
    ("base64", &["transport", "listener", "simulator", "gateway"]),
    // Only benchmarks use these, for comparison.
    ("redis", &[]),
    ("async_nats", &[]),
    ("clap", &["cli", "config"]),
    ("clap_complete", &["cli"]),
    ("clap_mangen", &["cli"]),
    ("miette", &["cli"]),
    ("indicatif", &["cli"]),
    ("comfy_table", &["cli"]),
    ("axum", &["http", "simulator"]),
    ("tokio_websockets", &["simulator", "gateway", "consumer", "proxy", "paths"]),
    ("toml", &["config", "simulator"]),
    ("metrics_exporter_prometheus", &["telemetry"]),
    ("metrics_process", &["telemetry"]),
    ("procfs_core", &["system"]),
    ("shlex", &["cli"]),
    ("parse_size", &["config"]),
    ("deno_dotenv", &["config"]),
    ("sys_traits", &["config"]),
    ("encoding_rs", &["model"]),
];

/// The files in the crate's root: `lib`, with the overview and the public API, and `main`, with the exit code.
const ROOTS: [&str; 2] = ["lib", "main"];

/// The only modules that may read the environment.
const ENVIRONMENT_READERS: &[&str] = &["config"];

struct Source {
    path: PathBuf,
    crate_name: String,
    module: String,
    text: String,
}

#[test]
fn every_module_lies_in_one_of_the_crates() {
    let mut found: Vec<_> = sources().into_iter().map(|source| source.crate_name).collect();
    found.retain(|name| !ROOTS.contains(&name.as_str()));
    found.dedup();

    assert_eq!(found, CRATES);
}

#[test]
fn no_import_goes_through_the_re_exports_of_the_root() {
    let complaints = each_line(|source, line| {
        let (first, _) =
            paths(line, "crate::").find(|path| source.crate_name == "app" && path.0 != "app")?;
        Some(format!("`crate::{first}` is a re-export; write the path with its crate"))
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn imports_point_downward() {
    let complaints = each_line(|source, line| {
        if source.path == Path::new("lib.rs") || source.module == "log" {
            return None;
        }
        let row = MAY_IMPORT.iter().find(|(module, _)| *module == source.module);
        let allowed = row.map_or("", |(_, allowed)| allowed);
        let import = imports(&source.crate_name, line).find(|import| {
            !allowed
                .split_whitespace()
                .chain([&source.module, "crypto", "hooks", "log", "page_style"])
                .any(|module| module == *import)
        })?;
        Some(format!("`{}` must not import `{import}`", source.module))
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn foreign_crates_stay_home() {
    let complaints = each_line(|source, line| {
        let (stranger, homes) = HOMES
            .iter()
            .find(|(stranger, homes)| names(line, stranger) && !homes.contains(&&*source.module))?;
        Some(format!("`{stranger}` lives in `{}`", homes.join("`, `")))
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn config_alone_reads_the_environment() {
    let complaints = each_line(|source, line| {
        let reads = ["env::var", "env::vars"].iter().any(|call| line.contains(call));
        // A test that generates a file asks whether it may write it.
        let reads = reads && !line.contains("APOLO_WRITE_DOCS");
        // The HTTP client reads the proxy's variables itself, and does not say which of them it has taken.
        let reads = reads && !source.path.ends_with("gateway/dial/proxy.rs");
        (reads && !ENVIRONMENT_READERS.contains(&&*source.module))
            .then(|| "only `config` reads the environment".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn only_one_file_has_unsafe_code() {
    let complaints = each_line(|source, line| {
        (line.contains("unsafe_code") && !source.path.ends_with("store/real_sync.rs"))
            .then(|| "only `store/real_sync.rs` may have unsafe code".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn code_for_one_operating_system_stays_in_one_folder() {
    let complaints = each_line(|source, line| {
        let is_home = source.module == "system" || source.path.ends_with("store/real_sync.rs");
        (line.contains("target_os") && !is_home).then(|| "move this to `system`".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_log_line_has_its_private_path_as_its_target() {
    let complaints = each_line(|source, line| {
        let is_home = ["log", "telemetry"].contains(&&*source.module);
        let logs = names(line, "tracing") && !line.contains("tracing::subscriber");
        (logs && !is_home && !line.contains("target: ")).then(|| "use `apolo_base::log`".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

/// A filter with a target that no module has would silently hide its lines.
#[test]
fn the_short_log_and_the_manual_name_real_log_targets() {
    let mut targets = BTreeSet::new();
    for source in sources() {
        let named =
            source.text.split("target: \"").skip(1).filter_map(|rest| rest.split('"').next());
        targets.extend(named.map(str::to_owned));
        if source.text.contains("apolo_base::log::") || source.text.contains("crate::log::") {
            let path = source.path.with_extension("").to_string_lossy().replace('/', "::");
            let path = path.trim_end_matches("::mod").trim_end_matches("::lib");
            let joint = if source.crate_name == "app" { "::" } else { "_" };
            targets.insert(LogTarget::of(&format!("apolo{joint}{path}")).as_str().to_owned());
        }
    }

    let short_log = include_str!("../../src/app/cli/greeting.rs").split(['"', ',', ' ']);
    let mut named: Vec<_> = short_log.filter_map(|word| word.strip_suffix("=info")).collect();
    assert!(named.contains(&"apolo::supervisor"), "{named:?}");
    named.extend([
        "apolo::audit",
        "apolo::gateway",
        "apolo::cli::run",
        "apolo::agent::deliver::sessions",
    ]);
    named.retain(|name| !targets.iter().any(|target| target.starts_with(name)));
    assert!(named.is_empty(), "no module logs under {named:?}");
    assert!(!targets.iter().any(|target| target.starts_with("apolo_")), "{targets:?}");
}

/// Log collectors that read the lines as JSON can't compare a text with a number.
#[test]
fn a_shard_is_a_number_in_every_log_line() {
    let complaints = each_line(|_, line| {
        let text =
            ["%shard", "shard = %", "?shard,", "shard = ?"].iter().any(|text| line.contains(text));
        text.then(|| "write `shard = shard.0`".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_condition_hides_in_a_filter() {
    let complaints =
        each_line(|_, line| line.contains(".filter(|_|").then(|| "write an `if`".to_owned()));

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_closure_calls_its_argument_it() {
    let complaints = each_line(|_, line| {
        let is_unnamed =
            ["|it|", "|it:", "|it,", " it|", "|(it,", " it)|"].map(|form| line.contains(form));
        is_unnamed.contains(&true).then(|| "name the argument after its content".to_owned())
    });

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_statement_assigns_a_tuple_to_a_tuple() {
    let mut complaints = String::new();
    for source in sources() {
        for line in tuple_assignments(&source.text) {
            let _ = writeln!(complaints, "{}:{line}: assign one at a time", source.path.display());
        }
    }

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn the_scanner_tells_two_assignments_from_one() {
    let assignments = "(a, b) = (1, 2);\n(a, *b()) =\n    (1, 2);\nwith(|c| (c.a, c.b) = (1, 2));";
    let declarations =
        "let (a, b) = (1, 2);\nlet (a, b) = (c + d).split(1, 2);\nlet (a, b) = (f(), 2);";
    let others =
        "let (a, b) = (c, d) else {};\n(a, b) = pair();\n(a, b) == (1, 2)\n*at(a, b) = (1, 2);";

    assert_eq!(tuple_assignments(assignments), [1, 2, 4]);
    assert_eq!(tuple_assignments(declarations), [1, 3]);
    assert!(tuple_assignments(others).is_empty());
}

#[test]
fn every_folder_says_what_it_is_for() {
    let mut complaints = String::new();
    for source in sources() {
        if ["mod.rs", "lib.rs"].iter().any(|name| source.path.ends_with(name))
            && !source.text.starts_with("//! ")
        {
            let _ = writeln!(complaints, "{}: must start with `//!`", source.path.display());
        }
    }

    assert!(complaints.is_empty(), "{complaints}");
}

#[test]
fn no_module_has_two_rows() {
    let mut modules: Vec<_> = MAY_IMPORT.iter().map(|(module, _)| module).collect();
    modules.sort_unstable();
    modules.dedup();

    assert_eq!(modules.len(), MAY_IMPORT.len());
}

#[test]
fn the_scanner_finds_what_it_looks_for() {
    let line = "use apolo_base::codec; apolo_simulator::World; crate::relay::Link; my_crate::x";

    assert_eq!(imports("ports", line).collect::<Vec<_>>(), ["relay", "codec", "simulator"]);
    assert_eq!(imports("app", "crate::app::node::Node").collect::<Vec<_>>(), ["node"]);
    let group = "use apolo_base::{\n    model::{A, B},\n    codec,\n};\n";
    let group = spell_out_groups(group, "apolo_base::");
    let lines: Vec<_> = group.lines().flat_map(|line| imports("ports", line)).collect();
    assert_eq!(lines, ["model", "codec"]);
    assert_eq!(group.lines().count(), 4);
    assert!(names("use sled::Db;", "sled"));
    assert!(names("fn f(db: &sled::Db) {}", "sled"));
    assert!(!names("use unsled::Db;", "sled"));
    assert!(!names("mod sled_like;", "sled"));
    assert!(!names(r#"info!(target: "sled::tree", "…")"#, "sled"));
}

/// Calls `judge` for every line of code, and collects its complaints as `path:line: complaint`.
fn each_line(judge: impl Fn(&Source, &str) -> Option<String>) -> String {
    let mut complaints = String::new();
    for source in sources() {
        for (nth, line) in source.text.lines().enumerate() {
            if line.trim_start().starts_with("//") {
                continue;
            }
            if let Some(complaint) = judge(&source, line) {
                let _ = writeln!(complaints, "{}:{}: {complaint}", source.path.display(), nth + 1);
            }
        }
    }
    complaints
}

/// The numbers of the lines with an assignment such as `(a, b) = (x, y)`.
fn tuple_assignments(text: &str) -> Vec<usize> {
    let mut lines = Vec::new();
    for (at, sign) in text.match_indices(") =") {
        let value = text[at + sign.len()..].trim_start();
        if !value.starts_with('(') {
            continue;
        }
        let mut depth = 1;
        let open = text[..at].rfind(|c: char| {
            depth += i32::from(c == ')') - i32::from(c == '(');
            depth == 0
        });
        let before = text[..open.unwrap_or(0)].trim_end_matches(' ');
        // A statement, or the body of a closure or of a match arm.
        let is_assignment =
            before.is_empty() || before.ends_with(['\n', '{', '|']) || before.ends_with("=>");
        let is_declaration = before.ends_with("let") && after_brackets(value).starts_with(';');
        if is_assignment || is_declaration {
            lines.push(before.matches('\n').count() + 1);
        }
    }
    lines
}

/// What follows the round brackets with which `text` begins.
fn after_brackets(text: &str) -> &str {
    let mut depth = 0;
    let close = text.find(|c: char| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    });
    close.map_or("", |close| &text[close + 1..])
}

/// Rewrites a group such as `crate::{relay, api}` so that its `start` stands before each path. Line numbers stay the same.
fn spell_out_groups(text: &str, start: &str) -> String {
    let open = format!("{start}{{");
    let mut spelled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(&open) {
        let (before, group) = rest.split_at(at + open.len());
        spelled.push_str(before);
        let mut depth = 1;
        let mut awaited = true;
        let mut end = group.len();
        for (at, c) in group.char_indices() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 1 => awaited = true,
                _ if awaited && is_word(c) => {
                    spelled.push_str(start);
                    awaited = false;
                }
                _ => {}
            }
            if depth == 0 {
                end = at;
                break;
            }
            spelled.push(c);
        }
        rest = &group[end..];
    }
    spelled + rest
}

/// The modules that a line in this crate imports. The simulator counts as one.
fn imports<'a>(crate_name: &'a str, line: &'a str) -> impl Iterator<Item = &'a str> {
    let own = paths(line, "crate::").map(move |(first, second)| match crate_name {
        "app" => second,
        "simulator" => crate_name,
        _ => first,
    });
    let others = paths(line, "apolo_").filter(|(other, _)| CRATES.contains(other));
    let others = others.map(|(other, module)| if other == "simulator" { other } else { module });
    own.chain(others).filter(|module| !module.is_empty())
}

/// The first two words of each path that begins with `start`.
fn paths<'a>(line: &'a str, start: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let starts = line.match_indices(start).filter(|(at, _)| !line[..*at].ends_with(is_word));
    starts.filter_map(move |(at, _)| {
        let mut parts = line[at + start.len()..].split("::");
        let mut word = || parts.next().and_then(|part| part.split(|c| !is_word(c)).next());
        Some((word().filter(|word| !word.is_empty())?, word().unwrap_or_default()))
    })
}

fn names(line: &str, stranger: &str) -> bool {
    let path = format!("{stranger}::");
    let in_text = |at: usize| line[..at].matches('"').count() % 2 == 1;
    let called =
        line.match_indices(&path).any(|(at, _)| !line[..at].ends_with(is_word) && !in_text(at));
    called || line.trim() == format!("use {stranger};")
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = Vec::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("src is readable") {
            let path = entry.expect("src is readable").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(source(&root, path));
            }
        }
    }
    assert!(found.len() > 10, "the sources are not where this test looks for them");
    found.sort_by(|one, other| one.path.cmp(&other.path));
    found
}

fn source(root: &Path, path: PathBuf) -> Source {
    let text = spell_out_groups(&fs::read_to_string(&path).expect("a source is UTF-8"), "crate::");
    let text = CRATES
        .iter()
        .fold(text, |text, crate_name| spell_out_groups(&text, &format!("apolo_{crate_name}::")));
    let inside = path.strip_prefix(root).expect("it was found below the root");
    let part = |nth| Some(inside.iter().nth(nth)?.to_str()?.trim_end_matches(".rs").to_owned());
    let crate_name = part(0).expect("it has a name");
    let module =
        part(1).filter(|_| crate_name != "simulator").unwrap_or_else(|| crate_name.clone());
    Source { path: inside.to_owned(), crate_name, module, text }
}
