//! The slash commands that the bot registers. Simulated users then use them.

use std::{collections::BTreeMap, fs, io, path::PathBuf, sync::Arc};

use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::get,
};
use serde_json::{Value, json};

use super::{invalid, no_content, ok, unknown};
use crate::{
    core::{SimulatorCore, lock},
    world::new_id,
};
use apolo_base::data_dir::{PRIVATE_MODE, replace_file};
use apolo_base::model::UnixMillis;

/// How many commands an application may have in one scope (API docs, "Registering a Command").
const COMMANDS_MAX: usize = 110;

/// Where a command can be used: in one guild, or everywhere (`None`).
type Scope = Option<u64>;

/// The commands, by scope and id.
#[derive(Debug, Default)]
pub(crate) struct Commands {
    made: u64,
    all: BTreeMap<(Scope, u64), Value>,
    /// The file that keeps them for the next run.
    file: Option<PathBuf>,
    /// Whether a request has changed them in this run.
    pub are_changed: bool,
}

/// Any application id is accepted, as any token is, because a bot's settings contain its real one.
pub(super) fn router() -> Router<Arc<SimulatorCore>> {
    let everywhere = get(list).put(replace).post(create);
    let one = get(read).patch(change).delete(remove);
    Router::new()
        .route("/applications/{application}/commands", everywhere.clone())
        .route("/applications/{application}/guilds/{guild}/commands", everywhere)
        .route("/applications/{application}/commands/{command}", one.clone())
        .route("/applications/{application}/guilds/{guild}/commands/{command}", one)
}

type Ids = Path<BTreeMap<String, String>>;

fn scope(ids: &BTreeMap<String, String>) -> Scope {
    ids.get("guild").and_then(|id| id.parse().ok())
}

fn key(ids: &BTreeMap<String, String>) -> (Scope, u64) {
    (scope(ids), ids.get("command").and_then(|id| id.parse().ok()).unwrap_or_default())
}

impl Commands {
    /// Reads the commands of earlier runs from this file, and writes all changes to it.
    pub(crate) fn keep_in(&mut self, file: PathBuf) -> io::Result<()> {
        use crate::world::id_of;
        let kept: Vec<Value> = match fs::read(self.file.insert(file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => serde_json::from_slice(&bytes?)?,
        };
        let keyed =
            |command: Value| Some(((id_of(&command["guild_id"]), id_of(&command["id"])?), command));
        self.all.extend(kept.into_iter().filter_map(keyed));
        Ok(())
    }

    fn save(&mut self) -> io::Result<()> {
        {
            self.are_changed = true;
        }
        let Some(path) = &self.file else { return Ok(()) };
        let folder = path.parent().unwrap_or(path);
        fs::create_dir_all(folder)?;
        replace_file(path, &serde_json::to_vec(&Vec::from_iter(self.all.values()))?, PRIVATE_MODE)
    }

    fn of(&self, scope: Scope) -> Value {
        let here = self.all.iter().filter(|((of, _), _)| *of == scope);
        here.map(|(_, command)| command.clone()).collect()
    }

    /// Adds a command. It replaces a command with the same name and type, and keeps its id.
    fn put(&mut self, application: &str, scope: Scope, command: &Value) -> Value {
        let kind = command["type"].as_u64().unwrap_or(1);
        let same = self.all.iter().find(|((of, _), known)| {
            *of == scope && known["name"] == command["name"] && known["type"] == kind
        });
        let known = same.map(|((_, id), _)| *id);
        self.made += 1;
        let made = new_id(UnixMillis::now(), self.made);
        let id = known.unwrap_or(made);
        let mut whole = json!({
            "description": "", "name_localizations": null, "description_localizations": null, "options": [],
            "default_member_permissions": null, "dm_permission": true, "nsfw": false, "contexts": null,
            "integration_types": [0],
        });
        if let (Some(whole), Some(given)) = (whole.as_object_mut(), command.as_object()) {
            whole.extend(given.iter().map(|(key, value)| (key.clone(), value.clone())));
        }
        whole["id"] = id.to_string().into();
        whole["application_id"] = application.into();
        whole["version"] = made.to_string().into();
        whole["type"] = kind.into();
        if let Some(guild) = scope {
            whole["guild_id"] = guild.to_string().into();
        }
        self.all.insert((scope, id), whole.clone());
        whole
    }
}

/// Why Discord would refuse this command.
fn wrong(command: &Value) -> Option<Response> {
    let name = command["name"].as_str().unwrap_or_default();
    let typed = command["type"].as_u64().unwrap_or(1) == 1;
    let letters = name.chars().all(|letter| letter.is_alphanumeric() || "-_'".contains(letter));
    if !(1..=32).contains(&name.chars().count())
        || (typed && (!letters || name != name.to_lowercase()))
    {
        let message = "Command name is invalid: 1 to 32 lower-case letters, digits, - or _.";
        return Some(invalid("name", "APPLICATION_COMMAND_INVALID_NAME", message));
    }
    let described = command["description"].as_str().is_some_and(|text| !text.is_empty());
    (typed && !described)
        .then(|| invalid("description", "BASE_TYPE_REQUIRED", "This field is required"))
}

/// Saves the commands, and offers them in the chat and to the users of every shard.
fn publish(core: &SimulatorCore) {
    let saved = lock(&core.rest.commands).save();
    if let Err(error) = saved {
        core.chat.warn_once(format!("can't keep the commands for the next run: {error}"));
    }
    core.chat.refresh();
    for part in core.all_parts() {
        part.lock().world.learn_commands(offer(core));
    }
}

/// The commands that users can use.
pub(crate) fn offer(core: &SimulatorCore) -> Arc<[Value]> {
    lock(&core.rest.commands).all.values().cloned().collect()
}

async fn list(State(core): State<Arc<SimulatorCore>>, Path(ids): Ids) -> Response {
    ok(lock(&core.rest.commands).of(scope(&ids)))
}

async fn replace(
    State(core): State<Arc<SimulatorCore>>,
    Path(ids): Ids,
    Json(commands): Json<Vec<Value>>,
) -> Response {
    if let Some(refused) = commands.iter().find_map(wrong) {
        return refused;
    }
    if commands.len() > COMMANDS_MAX {
        let message = "Maximum number of application commands reached";
        return crate::http::error(StatusCode::BAD_REQUEST, 30_032, message);
    }
    let scope = scope(&ids);
    let named = |known: &Value| commands.iter().any(|command| command["name"] == known["name"]);
    let answer = {
        let mut kept = lock(&core.rest.commands);
        kept.all.retain(|(of, _), known| *of != scope || named(known));
        commands.iter().map(|command| kept.put(&ids["application"], scope, command)).collect()
    };
    publish(&core);
    ok(answer)
}

async fn create(
    State(core): State<Arc<SimulatorCore>>,
    Path(ids): Ids,
    Json(command): Json<Value>,
) -> Response {
    if let Some(refused) = wrong(&command) {
        return refused;
    }
    let command = lock(&core.rest.commands).put(&ids["application"], scope(&ids), &command);
    publish(&core);
    (StatusCode::CREATED, Json(command)).into_response()
}

async fn read(State(core): State<Arc<SimulatorCore>>, Path(ids): Ids) -> Response {
    let command = lock(&core.rest.commands).all.get(&key(&ids)).cloned();
    command.map_or_else(unknown_command, ok)
}

async fn change(
    State(core): State<Arc<SimulatorCore>>,
    Path(ids): Ids,
    Json(change): Json<Value>,
) -> Response {
    let changed = {
        let mut kept = lock(&core.rest.commands);
        let Some(command) = kept.all.get_mut(&key(&ids)) else { return unknown_command() };
        for (key, value) in change.as_object().into_iter().flatten() {
            command[key.as_str()] = value.clone();
        }
        command.clone()
    };
    publish(&core);
    ok(changed)
}

async fn remove(State(core): State<Arc<SimulatorCore>>, Path(ids): Ids) -> Response {
    let removed = lock(&core.rest.commands).all.remove(&key(&ids));
    publish(&core);
    removed.map_or_else(unknown_command, |_| no_content())
}

fn unknown_command() -> Response {
    unknown(10_063, "application command")
}
