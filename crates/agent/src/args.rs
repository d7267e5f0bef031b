//! Command-line parsing. No parser library is used, because the verb process starts several times a
//! minute and must start fast.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use backlot_standard::layout;

use crate::paths::Paths;

/// Usage text, printed after an argument error.
pub const USAGE: &str = "usage: backlot-agent install DIRECTORY | supervisor | inspect | probe | status | metrics | call VERB | version
  install DIRECTORY  copies this binary to DIRECTORY/backlot-agent
  supervisor         runs the supervisor, the first process of a member's container
  inspect            serves the image's manifest to the operator
  probe              exits with 0 if the agent's runtime responds
  status             prints the member's status and resource usage
  metrics            prints the same, with the engine's key metrics
  call VERB [--changing] [--kill-after-ms N] [KEY=VALUE...]
                     runs the image's command /db/verbs/VERB once and prints its result; KEY is a
                     dotted path into the request, and VALUE is parsed as JSON or used as a string";

/// The subcommand to run.
#[derive(Debug)]
pub enum Command {
    /// Runs the supervisor, the container's first process.
    Supervisor(Settings),
    /// Runs the agent's main worker process (the runtime), which the supervisor starts.
    Runtime(Settings),
    /// Serves the image's manifest to the operator, without starting the engine.
    Inspect(Settings),
    /// Checks that the agent's runtime process is alive.
    Probe(Settings),
    /// Prints the member's status.
    Status(Settings),
    /// Prints the member's status with the engine's key metrics.
    Metrics(Settings),
    /// Copies the binary into a directory.
    Install(PathBuf),
    /// Runs one verb, then kills any processes that the verb left behind.
    RunVerb(VerbArguments),
    /// Calls one verb manually.
    Call(CallArguments),
    /// Runs the engine.
    Launch(LaunchArguments),
    /// Prints the version.
    Version,
}

/// Settings shared by the agent's supervisor and runtime processes. Pods use the defaults; the
/// flags exist for tests.
#[derive(Clone, Debug)]
pub struct Settings {
    /// File system layout.
    pub paths: Paths,
    /// Address on which the agent's HTTP API listens.
    pub listen: SocketAddr,
    /// Time without a message after which the agent's supervisor and runtime processes consider
    /// each other hung.
    pub ping_timeout: Duration,
    /// Interval at which unchanged accounts are applied again, to undo changes that were made
    /// directly in the engine.
    pub account_resync_interval: Duration,
    /// The executable that the agent's supervisor process starts as the runtime.
    pub runtime: PathBuf,
}

impl Settings {
    /// Converts the agent's settings to command-line arguments for a child process.
    pub fn to_arguments(&self) -> Vec<OsString> {
        let mut arguments = vec!["--listen".into(), self.listen.to_string().into()];
        arguments.extend([
            "--ping-timeout-ms".into(),
            self.ping_timeout.as_millis().to_string().into(),
            "--account-resync-ms".into(),
            self.account_resync_interval.as_millis().to_string().into(),
        ]);
        if let Some(root) = self.paths.root() {
            arguments.extend(["--root".into(), root.into()]);
        }
        arguments
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            paths: Paths::default(),
            listen: SocketAddr::from((std::net::Ipv6Addr::UNSPECIFIED, layout::AGENT_PORT)),
            ping_timeout: Duration::from_secs(3),
            account_resync_interval: Duration::from_mins(5),
            runtime: "/proc/self/exe".into(),
        }
    }
}

/// Arguments of the process that runs the engine.
#[derive(Debug)]
pub struct LaunchArguments {
    /// Path of the lock file that prevents two containers from using the volume at once. `None` if
    /// the member has no volume.
    pub lock: Option<PathBuf>,
    /// Program and arguments of the engine.
    pub argv: Vec<OsString>,
}

/// Arguments of the process that runs one verb.
#[derive(Debug)]
pub struct VerbArguments {
    /// Name of the verb, for the log.
    pub verb: String,
    /// Path of the verb's executable in the database image.
    pub program: PathBuf,
    /// Timeout after which the verb and its descendants are killed.
    pub deadline: Duration,
    /// File to which the verb writes its result. The verb is killed if the file exceeds the size
    /// limit.
    pub result: PathBuf,
    /// File to which the outcome of the call is written.
    pub outcome: PathBuf,
    /// Maximum size of a file that the verb writes; 0 means unlimited.
    pub file_bytes: u64,
    /// The volume's lock file, if the verb accesses the volume while the engine is stopped.
    pub lock: Option<PathBuf>,
    /// Whether the verb reads or writes a data stream, such as a backup. If set, this process's
    /// standard output is the pipe for that stream.
    pub stream: Option<Stream>,
}

/// Direction of a verb's data stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// The verb reads data from standard input.
    In,
    /// The verb writes data to standard output.
    Out,
    /// Standard input and standard output are the same socket.
    Both,
}

impl Stream {
    /// The command-line argument for this direction.
    pub fn word(self) -> &'static str {
        match self {
            Self::In => "in",
            Self::Out => "out",
            Self::Both => "both",
        }
    }
}

/// Arguments of a manual verb call.
#[derive(Debug, Default)]
pub struct CallArguments {
    /// File system layout.
    pub paths: Paths,
    /// Name of the verb.
    pub verb: String,
    /// Whether the manual call may run a verb that modifies state.
    pub changing: bool,
    /// Kills the verb and its descendants after this time.
    pub kill_after: Option<Duration>,
    /// Overrides of request fields, as dotted path and value.
    pub set: Vec<(String, serde_json::Value)>,
}

/// Invalid command-line arguments.
#[derive(Debug, thiserror::Error)]
pub enum ArgumentError {
    /// No such command.
    #[error("unknown command `{0}`")]
    Command(String),
    /// The flag is unknown or has no value.
    #[error("cannot parse `{0}`: expected a supported flag followed by its value")]
    Flag(String),
    /// A value that does not parse.
    #[error("invalid value `{value}` for {flag}")]
    Value {
        /// The command-line flag whose value is invalid.
        flag: String,
        /// The invalid value.
        value: String,
    },
    /// A required argument is missing.
    #[error("the required argument {0} is missing")]
    Missing(&'static str),
}

/// Parses the arguments after the program's name.
///
/// # Errors
///
/// Fails if the command or a flag is unknown, or an argument is missing or invalid.
pub fn parse(mut arguments: impl Iterator<Item = OsString>) -> Result<Command, ArgumentError> {
    let command = arguments
        .next()
        .ok_or(ArgumentError::Missing("a command"))?;
    match command.to_string_lossy().as_ref() {
        "supervisor" => Ok(Command::Supervisor(settings(arguments)?)),
        "runtime" => Ok(Command::Runtime(settings(arguments)?)),
        "inspect" => Ok(Command::Inspect(settings(arguments)?)),
        "probe" => Ok(Command::Probe(settings(arguments)?)),
        "status" => Ok(Command::Status(settings(arguments)?)),
        "metrics" => Ok(Command::Metrics(settings(arguments)?)),
        "install" => Ok(Command::Install(
            arguments
                .next()
                .ok_or(ArgumentError::Missing("DIRECTORY"))?
                .into(),
        )),
        "run-verb" => Ok(Command::RunVerb(verb_arguments(arguments)?)),
        "call" => Ok(Command::Call(call_arguments(arguments)?)),
        "launch" => Ok(Command::Launch(LaunchArguments {
            lock: lock(arguments.next().ok_or(ArgumentError::Missing("LOCK"))?),
            argv: arguments.collect(),
        })),
        "version" | "--version" => Ok(Command::Version),
        other => Err(ArgumentError::Command(other.to_owned())),
    }
}

fn settings(mut arguments: impl Iterator<Item = OsString>) -> Result<Settings, ArgumentError> {
    let mut settings = Settings::default();
    while let Some(flag) = arguments.next() {
        let flag = flag.to_string_lossy().into_owned();
        let value = arguments
            .next()
            .ok_or_else(|| ArgumentError::Flag(flag.clone()))?;
        match flag.as_str() {
            "--root" => settings.paths = Paths::below(PathBuf::from(value)),
            "--runtime" => settings.runtime = value.into(),
            "--listen" => settings.listen = parse_value(&flag, &value)?,
            "--account-resync-ms" => {
                settings.account_resync_interval =
                    Duration::from_millis(parse_value(&flag, &value)?);
            }
            "--ping-timeout-ms" => {
                settings.ping_timeout = Duration::from_millis(parse_value(&flag, &value)?);
            }
            _ => return Err(ArgumentError::Flag(flag)),
        }
    }
    Ok(settings)
}

fn verb_arguments(
    mut arguments: impl Iterator<Item = OsString>,
) -> Result<VerbArguments, ArgumentError> {
    let mut next = |name| arguments.next().ok_or(ArgumentError::Missing(name));
    Ok(VerbArguments {
        verb: next("VERB")?.to_string_lossy().into_owned(),
        program: next("PROGRAM")?.into(),
        deadline: Duration::from_millis(parse_value("DEADLINE", &next("DEADLINE")?)?),
        result: next("RESULT")?.into(),
        outcome: next("OUTCOME")?.into(),
        file_bytes: parse_value("FILE_BYTES", &next("FILE_BYTES")?)?,
        lock: lock(next("LOCK")?),
        stream: next("STREAM").ok().and_then(|word| {
            let mut directions = [Stream::In, Stream::Out, Stream::Both].into_iter();
            directions.find(|direction| word == direction.word())
        }),
    })
}

/// Parses the path of a lock file. An empty argument means no lock.
fn lock(path: OsString) -> Option<PathBuf> {
    (!path.is_empty()).then(|| path.into())
}

fn call_arguments(
    mut arguments: impl Iterator<Item = OsString>,
) -> Result<CallArguments, ArgumentError> {
    let verb = arguments
        .next()
        .ok_or(ArgumentError::Missing("VERB"))?
        .to_string_lossy()
        .into_owned();
    let mut call = CallArguments {
        verb,
        ..CallArguments::default()
    };
    while let Some(argument) = arguments.next() {
        let argument = argument.to_string_lossy().into_owned();
        let mut value = || {
            arguments
                .next()
                .ok_or_else(|| ArgumentError::Flag(argument.clone()))
        };
        match argument.as_str() {
            "--changing" => call.changing = true,
            "--kill-after-ms" => {
                call.kill_after = Some(Duration::from_millis(parse_value(&argument, &value()?)?));
            }
            "--root" => call.paths = Paths::below(value()?.into()),
            _ => {
                let (path, value) = argument
                    .split_once('=')
                    .ok_or_else(|| ArgumentError::Flag(argument.clone()))?;
                let value = serde_json::from_str(value).unwrap_or_else(|_| value.into());
                call.set.push((path.to_owned(), value));
            }
        }
    }
    Ok(call)
}

fn parse_value<T: std::str::FromStr>(flag: &str, value: &OsString) -> Result<T, ArgumentError> {
    let value = value.to_string_lossy();
    value.parse().map_err(|_| ArgumentError::Value {
        flag: flag.to_owned(),
        value: value.into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(text: &str) -> Result<Command, ArgumentError> {
        parse(text.split_whitespace().map(OsString::from))
    }

    #[test]
    fn settings_round_trip_through_arguments() {
        let Ok(Command::Supervisor(given)) =
            parse_line("supervisor --listen 127.0.0.1:9 --ping-timeout-ms 700 --root /t")
        else {
            panic!()
        };
        let again = settings(given.to_arguments().into_iter()).unwrap();
        assert_eq!(again.listen, "127.0.0.1:9".parse().unwrap());
        assert_eq!(again.ping_timeout, Duration::from_millis(700));
        assert_eq!(again.paths.root(), given.paths.root());
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        assert_eq!(
            parse_line("supervisor --listen here")
                .unwrap_err()
                .to_string(),
            "invalid value `here` for --listen"
        );
        assert_eq!(
            parse_line("fly").unwrap_err().to_string(),
            "unknown command `fly`"
        );
        assert_eq!(
            parse_line("install").unwrap_err().to_string(),
            "the required argument DIRECTORY is missing"
        );
        assert_eq!(
            parse_line("supervisor --root").unwrap_err().to_string(),
            "cannot parse `--root`: expected a supported flag followed by its value"
        );
    }
}
