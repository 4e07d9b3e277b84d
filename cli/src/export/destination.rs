//! The file, directory or stream that an export is written to. A file or directory gets its final
//! name only when the export is complete and durable.

use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::temporary::try_lock;

/// How many bytes are gathered for one write.
const BUFFER_BYTES: usize = 256 << 10;

/// A file, a directory of files, or a stream. Only the user can read what it creates.
#[derive(Debug)]
pub(crate) struct ExportOutput {
    env: Env,
    path: PathBuf,
    /// `None` for a stream.
    partial: Option<Partial>,
    /// The file that is being written.
    file: Option<File>,
    buffer: Vec<u8>,
}

/// An unfinished file or directory. Dropping it removes it.
#[derive(Debug)]
struct Partial {
    path: PathBuf,
    /// Holds the lock that tells other exports that the path is in use.
    handle: File,
}

impl Partial {
    fn create(whole: &Path, is_directory: bool) -> io::Result<Self> {
        let path = PathBuf::from(format!("{}.partial", whole.display()));
        // A partial file that nobody has locked was left by a killed export, and can be removed.
        if let Ok(earlier) = File::open(&path) {
            try_lock(&earlier).map_err(|_| io::Error::other("another export is writing it"))?;
            remove(&path)?;
        }
        let handle = if is_directory {
            DirBuilder::new().mode(0o700).create(&path)?;
            File::open(&path)?
        } else {
            create_file(&path)?
        };
        try_lock(&handle)?;
        Ok(Self { path, handle })
    }

    fn finish(self, whole: &Path) -> io::Result<()> {
        for entry in fs::read_dir(&self.path).into_iter().flatten() {
            File::open(entry?.path())?.sync_all()?;
        }
        self.handle.sync_all()?;
        fs::rename(&self.path, whole)?;
        File::open(std::path::absolute(whole)?.parent().unwrap_or(whole))?.sync_all()
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        let _ = remove(&self.path);
    }
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|_| fs::remove_dir_all(path))
}

fn create_file(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

impl ExportOutput {
    /// Opens a path, of which `-` is standard output. It replaces nothing but an empty directory.
    pub(crate) fn create(env: &Env, path: &str, is_directory: bool) -> Result<Self, Fault> {
        let mut own = Self {
            env: env.clone(),
            path: Path::new(path).components().collect(),
            partial: None,
            file: None,
            buffer: Vec::new(),
        };
        let is_stream = path == "-"
            || fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir());
        if is_stream && is_directory {
            return Err(
                Fault::invalid(format!("several files cannot be written to {path}"))
                    .hint("name a directory, or choose a format of one file"),
            );
        }
        let is_empty =
            is_directory && fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
        if !is_stream && !is_empty && own.path.symlink_metadata().is_ok() {
            return Err(Fault::precondition(format!("{path} already exists"))
                .hint("remove it, or choose another name"));
        }
        own.open(is_stream, is_directory)
            .map_err(|error| own.explain(&error))?;
        Ok(own)
    }

    fn open(&mut self, is_stream: bool, is_directory: bool) -> io::Result<()> {
        self.file = if self.path == Path::new("-") {
            Some(io::stdout().as_fd().try_clone_to_owned()?.into())
        } else if is_stream {
            Some(OpenOptions::new().write(true).open(&self.path)?)
        } else {
            let partial = self
                .partial
                .insert(Partial::create(&self.path, is_directory)?);
            if is_directory {
                None
            } else {
                Some(partial.handle.try_clone()?)
            }
        };
        Ok(())
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.partial.is_none()
    }

    /// Begins the next file of a directory.
    pub(crate) async fn begin_file(&mut self, name: &str) -> Result<(), Fault> {
        self.flush().await?;
        let is_plain_name = Path::new(name)
            .file_name()
            .is_some_and(|file_name| file_name == name);
        let partial = match &self.partial {
            Some(partial) if is_plain_name => partial,
            _ => {
                return Err(Fault::internal(format!(
                    "an export cannot have a file {name:?}"
                )));
            }
        };
        self.file =
            Some(create_file(&partial.path.join(name)).map_err(|error| self.explain(&error))?);
        Ok(())
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Fault> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let bytes = std::mem::take(&mut self.buffer);
        self.write_with(move |mut file| file.write_all(&bytes))
            .await
    }

    /// Lets a function write to the present file. It runs on another thread, because a pipe may block.
    pub(crate) async fn write_with(
        &mut self,
        write: impl FnOnce(&File) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Fault> {
        let file = self
            .file
            .take()
            .ok_or_else(|| Fault::internal("an export has bytes outside of its files"))?;
        let written = self.env.blocking(move || write(&file).map(|()| file)).await;
        self.file = Some(written.map_err(|error| self.explain(&error))?);
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<(), Fault> {
        self.flush().await?;
        let partial = self.partial.take();
        let path = self.path.clone();
        let finished = self
            .env
            .blocking(move || partial.map_or(Ok(()), |partial| partial.finish(&path)));
        finished.await.map_err(|error| self.explain(&error))
    }

    fn explain(&self, error: &io::Error) -> Fault {
        let code = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorCode::StorageFull,
            _ => ErrorCode::FailedPrecondition,
        };
        Fault::new(
            code,
            format!("cannot write {}: {error}", self.path.display()),
        )
    }
}
