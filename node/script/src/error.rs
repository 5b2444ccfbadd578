//! The reasons why a script or a library of functions cannot be loaded.

/// A script or library cannot be loaded. The message is the client's error reply, in Redis' words where it has them.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("ERR Invalid script shebang")]
    UnterminatedShebang,
    #[error("ERR Unexpected engine in script shebang: {0}")]
    UnknownScriptEngine(String),
    #[error("ERR Unknown lua shebang option: {0}")]
    UnknownShebangOption(String),
    #[error("ERR Unexpected flag in script shebang: {0}")]
    UnknownFlag(String),

    #[error("ERR Missing library metadata")]
    MissingMetadata,
    #[error("ERR Invalid library metadata")]
    UnterminatedMetadata,
    #[error("ERR Invalid metadata value given: {0}")]
    UnknownMetadata(String),
    #[error("ERR Invalid metadata value, name argument was given multiple times")]
    RepeatedName,
    #[error("ERR Library name was not given")]
    MissingName,
    /// Redis uses the same text for the name of a function.
    #[error(
        "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
    )]
    InvalidName,
    #[error("ERR Engine '{0}' not found")]
    UnknownLibraryEngine(String),

    #[error("ERR Error compiling script (new function): {0}")]
    ScriptSyntax(SyntaxError),
    #[error("ERR Error compiling function: {0}")]
    LibrarySyntax(SyntaxError),

    /// The library's code raised this Lua error.
    #[error("ERR Error registering functions: {0}")]
    RegistrationRaised(String),
    #[error("ERR Error registering functions: ERR Function already exists in the library")]
    DuplicateFunction,
    #[error("ERR Error registering functions: ERR FUNCTION LOAD timeout")]
    RegistrationTimeout,
    #[error("ERR Error registering functions: ERR there is no memory")]
    RegistrationOutOfMemory,
    #[error("ERR No functions registered")]
    NoFunctions,
    #[error("ERR Function not found")]
    FunctionNotFound,

    /// The compiler reached a limit on time or memory. This holds the reply for that limit.
    #[error("{0}")]
    CompilationStopped(&'static str),
    /// A new Lua state could not be created.
    #[error("ERR no script can run now: {0}")]
    NoVm(mlua::Error),
}

/// The released functions of this crate return the message as their error.
impl From<LoadError> for String {
    fn from(error: LoadError) -> String {
        error.to_string()
    }
}

/// The message of Lua's parser.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct SyntaxError(pub(crate) String);
