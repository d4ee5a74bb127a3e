//! Reads any file as one of member lists.

use std::{io, path::Path};

use serde::de::IgnoredAny;

use super::{MemberRequest, block::MemberChange, file::MemberFile};
use apolo_base::model::{Sequence, SessionId};

/// Opens a file, answers requests from each of its lists, and changes, folds and rewrites them.
pub(in crate::guilds) fn file(path: &Path) -> io::Result<()> {
    let session = SessionId("s".to_owned());
    let Some(mut file) = MemberFile::open(path, &session, Sequence(0))? else { return Ok(()) };
    let next = file.reaches().next();
    for guild in file.guilds() {
        let Some(list) = file.list(guild, next)? else { continue };
        for asked in [r#"{"query":"""#, r#"{"query":"a""#, r#"{"user_ids":[7,8]"#] {
            let frame = format!(r#"{{"op":8,"d":{asked},"guild_id":"{guild}"}}}}"#);
            let request = MemberRequest::read(guild, &frame).expect("the request is valid");
            request.answer(&list, |chunk| {
                serde_json::from_str::<IgnoredAny>(&chunk).expect("a chunk is JSON");
                true
            })?;
        }
        list.put_into("{}")?;
        file.change(guild, next, MemberChange::Remove, Some(7), r#"{"user":{"id":"7"}}"#)?;
    }
    file.commit(next);
    while file.fold_some(next)? {}
    file.rewrite()
}
