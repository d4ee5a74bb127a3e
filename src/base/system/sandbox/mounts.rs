//! Moves a process into a sandbox, and gives it its view of the files.

use std::{
    ffi::CString,
    fs::{self, File},
    io,
    os::{
        fd::{AsFd as _, AsRawFd as _, OwnedFd},
        unix::fs::{FileTypeExt as _, MetadataExt as _, chown, symlink},
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Mode, OFlags, StatVfsMountFlags, open, statvfs},
    io::Errno,
    mount::{
        MountFlags, MountPropagationFlags, mount, mount_bind, mount_bind_recursive, mount_change,
        mount_remount,
    },
    thread::{UnshareFlags, move_into_link_name_space},
};

use super::{Cover, SandboxLayout, tables};

/// A remount has to repeat these flags.
const KEPT_FLAGS: [(StatVfsMountFlags, MountFlags); 3] = [
    (StatVfsMountFlags::NODEV, MountFlags::NODEV),
    (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
    (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
];

/// A cover, with the files that it is made of. They stay within reach while other covers hide their paths.
enum OpenCover {
    Empty,
    Bind(OwnedFd),
    Overlay { folder: OwnedFd, layer: OwnedFd, is_needed: bool },
}

/// Moves this process, which must have one thread, into the sandbox of a keeper. Returns the folders that are read-only
/// instead of having an overlay, with the causes. The working directory is the real one until it is set again.
pub fn enter(keeper: u32, layout: &SandboxLayout) -> io::Result<Vec<(PathBuf, io::Error)>> {
    // 1. Join the namespaces. The new network would list none of the machine's sockets.
    let sockets = tables::socket_paths()?;
    for kind in ["user", "net"] {
        let namespace = File::open(format!("/proc/{keeper}/ns/{kind}"))?;
        move_into_link_name_space(namespace.as_fd(), None)?;
    }
    unshare(UnshareFlags::NEWNS)?;
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;

    // 2. Make the machine's mounts read-only. The folders that stay writable get mounts of their own before that.
    let mount_points = tables::mount_points()?;
    let mut covers = Vec::new();
    for (path, cover) in &layout.covers {
        covers.push((path, OpenCover::of(path, cover).map_err(failed("open", path))?));
    }
    // Programs such as browsers write to `/proc` for their own sandbox.
    for path in mount_points.iter().filter(|path| !path.starts_with("/proc")) {
        make_read_only(path).map_err(failed("protect", path))?;
    }

    // 3. Mount the covers, from the root down.
    let mut read_only = Vec::new();
    for (path, cover) in covers {
        let cause = cover.mount_on(path).map_err(failed("mount", path))?;
        read_only.extend(cause.map(|cause| (path.clone(), cause)));
    }
    for (link, target) in &layout.links {
        if !link.exists() {
            // The program may not need the link.
            let _ = link.parent().map(fs::create_dir_all);
            let _ = symlink(target, link);
        }
    }

    // 4. A socket on a read-only mount still connects. One behind an overlay does not.
    for path in sockets.iter().flat_map(fs::canonicalize) {
        let is_behind_overlay = matches!(layout.cover_of(&path), Some(Cover::Overlay { .. }))
            && !statvfs(&path).is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY));
        if !is_behind_overlay && path.metadata().is_ok_and(|found| found.file_type().is_socket()) {
            match mount_bind("/dev/null", &path) {
                // Its server has just ended.
                Ok(()) | Err(Errno::NOENT) => {}
                Err(error) => return Err(failed("hide", &path)(error.into())),
            }
        }
    }
    Ok(read_only)
}

#[expect(deprecated, reason = "only `UnshareFlags::FILES` is unsound, and no caller passes it")]
pub(super) fn unshare(namespaces: UnshareFlags) -> io::Result<()> {
    Ok(rustix::thread::unshare(namespaces)?)
}

impl OpenCover {
    fn of(path: &Path, cover: &Cover) -> io::Result<Self> {
        let handle = |path: &Path| open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let writable = |path: &Path| mount_bind_recursive(path, path).and_then(|()| handle(path));
        Ok(match cover {
            Cover::Empty => Self::Empty,
            Cover::ReadOnly(source) => Self::Bind(handle(source)?),
            Cover::Shared => Self::Bind(writable(path)?),
            Cover::Overlay { layer, is_needed } => {
                fs::create_dir_all(layer)?;
                let layer = writable(layer)?;
                Self::Overlay { folder: handle(path)?, layer, is_needed: *is_needed }
            }
        })
    }

    /// Returns the cause if a folder is read-only instead of having an overlay.
    fn mount_on(&self, path: &Path) -> io::Result<Option<io::Error>> {
        if !path.exists() {
            fs::create_dir_all(path)?;
        }
        match self {
            Self::Empty => mount("tmpfs", path, "tmpfs", MountFlags::empty(), c"mode=1777")?,
            Self::Bind(source) => mount_bind_recursive(path_of(source), path)?,
            Self::Overlay { folder, layer, is_needed } => {
                let folder = path_of(folder);
                if let Err(cause) = mount_overlay(&folder, &path_of(layer), path) {
                    if *is_needed {
                        return Err(cause);
                    }
                    mount_bind_recursive(folder, path)?;
                    return Ok(Some(cause));
                }
            }
        }
        Ok(None)
    }
}

fn mount_overlay(folder: &Path, layer: &Path, path: &Path) -> io::Result<()> {
    // An earlier process may still have a mount with the same changes, so only those are shared.
    let upper = layer.join("changes");
    let work = layer.join(format!("work-{}", uuid::Uuid::new_v4()));
    fs::create_dir_all(&upper)?;
    fs::create_dir(&work)?;
    // The top folder shows the mode and the owner of `upper`. Only root can give that to another user.
    let real = folder.metadata()?;
    fs::set_permissions(&upper, real.permissions())?;
    let _ = chown(&upper, Some(real.uid()), Some(real.gid()));
    // Without `volatile`, the end of each process would wait until the whole disk is synced.
    let options = format!(
        "lowerdir={},upperdir={},workdir={},userxattr,index=off,volatile",
        folder.display(),
        upper.display(),
        work.display()
    );
    Ok(mount("overlay", path, "overlay", MountFlags::empty(), &*CString::new(options)?)?)
}

fn make_read_only(mount_point: &Path) -> io::Result<()> {
    // The program can't reach such a mount either.
    let Ok(found) = statvfs(mount_point) else { return Ok(()) };
    let kept = KEPT_FLAGS.into_iter().filter(|(shown, _)| found.f_flag.contains(*shown));
    let flags: MountFlags = kept.map(|(_, flag)| flag).collect();
    match mount_remount(mount_point, flags | MountFlags::BIND | MountFlags::RDONLY, "") {
        // A later mount hides this one, so the path is no mount point any more.
        Ok(()) | Err(Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn path_of(handle: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}

fn failed(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("can't {verb} {}: {error}", path.display()))
}
