//! A sandboxed Lua VM that runs scripts, one at a time.
//!
//! Scripts get read-only views of the libraries, so one script cannot leave state for the next. `budget.rs` limits
//! their time and memory.

use crate::api::context::{Now, Random, Running};
use crate::api::declare::registered;
use crate::api::{json_config, libraries, redis};
use crate::budget::{self, Budget, HEAP_BYTES_MAX, Reason, Resources, STEP, Usage};
use crate::calls::Calls;
use crate::convert::{TypeFields, from_lua};
use crate::error::LoadError;
use crate::job::Invocation;
use crate::native::{self, Ending};
use crate::progress::{End, LONG_STEPS, Progress, STEPS_PER_SECOND};
use crate::source::Source;
use crate::tape;
use mlua::{Function, Lua, LuaOptions, Result, StdLib, Table, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::functions::Declared;
use weir_command::error;
use weir_command::request::pubsub::Message;
use weir_resp::Proto;
use weir_stream::{Machine, Reply, Trial};

/// Heap that an interpreter may keep between two scripts.
const MEMORY_KEPT_MAX: usize = 16 << 20;
/// Heap that a string in a table takes besides its bytes.
const STRING_BYTES: usize = 40;
/// The maximum number of compiled scripts that a VM caches. A full cache is emptied.
const COMPILED_MAX: usize = 1000;
/// A library that takes longer to register its functions is refused.
const STEPS_TO_REGISTER: u64 = STEPS_PER_SECOND;
/// Limits a syntax check, which SCRIPT KILL cannot reach.
const STEPS_TO_CHECK: u64 = STEPS_PER_SECOND / 10;

/// One Lua state, with its cache of compiled scripts.
pub struct Vm {
    lua: Lua,
    now: Now,
    prelude: Prelude,
    type_fields: TypeFields,
    compiled: BTreeMap<String, Function>,
    /// For each library, a table of its functions by lower-case name.
    registered: BTreeMap<String, Table>,
    /// An empty trial that is swapped with the caller's while a script uses that.
    placeholder: Option<Trial>,
    random: Random,
    resources: Arc<Resources>,
    /// Cleaning up after a script failed, so no other script may run here.
    tainted: bool,
}

/// The values that `prelude.lua` returns.
struct Prelude {
    /// What the code of a library sees as its globals.
    functions: Table,
    run: Function,
    register: Function,
    call: Function,
    clean: Function,
}

/// The result of a script, and the messages that it published. The result is its reply, or the reason why it was
/// stopped together with the error reply.
pub type Ran = (std::result::Result<Reply, (End, Reply)>, Vec<Message>);

impl Vm {
    /// Creates a VM.
    ///
    /// # Errors
    /// There is not enough memory.
    pub fn new() -> Result<Vm> {
        Vm::sharing(Arc::default())
    }

    pub(crate) fn sharing(resources: Arc<Resources>) -> Result<Vm> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let raw_next: Function = lua.globals().raw_get("next")?;
        native::install(&lua)?;
        let now = Now::default();
        let host = redis::host(&lua, &now)?;
        host.raw_set("raw_next", raw_next)?;
        host.raw_set("all_empty", native::all_empty(&lua)?)?;
        libraries::install(&lua, &now, &host)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let given: Table = prelude.call(host)?;
        lua.set_globals(given.raw_get("environment")?)?;
        let prelude = Prelude {
            functions: given.raw_get("functions")?,
            run: given.raw_get("run")?,
            register: given.raw_get("register")?,
            call: given.raw_get("call")?,
            clean: given.raw_get("clean")?,
        };
        lua.set_memory_limit(HEAP_BYTES_MAX)?;
        let (compiled, registered) = (BTreeMap::new(), BTreeMap::new());
        Ok(Vm {
            type_fields: TypeFields::new(&lua)?,
            lua,
            now,
            prelude,
            compiled,
            registered,
            placeholder: None,
            random: Random::default(),
            resources,
            tainted: false,
        })
    }

    /// Whether the VM holds so much memory that it should be dropped instead of reused.
    pub fn is_large(&self) -> bool {
        self.lua.used_memory() > MEMORY_KEPT_MAX
    }

    pub(crate) fn is_reusable(&self) -> bool {
        !self.tainted && !self.is_large()
    }

    /// Compiles a script, or returns it from the cache.
    ///
    /// # Errors
    /// The error reply for a syntax error, or for a limit that the compiler reached.
    pub fn compile(&mut self, source: &Source) -> std::result::Result<Function, String> {
        Ok(self.compile_within_limits(source)?)
    }

    fn compile_within_limits(&mut self, source: &Source) -> std::result::Result<Function, LoadError> {
        let budget = Budget::start(&self.resources, &Progress::up_to(LONG_STEPS), Usage::default());
        let compiled = self.load(source);
        conclude(compiled, budget.finish().1)
            .map_err(|reason| LoadError::CompilationStopped(reason.text()))?
    }

    /// As [`Vm::compile`], but gives up after [`STEPS_TO_CHECK`], and fails only for a syntax error.
    pub(crate) fn check_syntax(&mut self, source: &Source) -> std::result::Result<(), LoadError> {
        let budget = Budget::start(&self.resources, &Progress::up_to(STEPS_TO_CHECK), Usage::default());
        let compiled = self.load(source);
        conclude(compiled, budget.finish().1).map_or(Ok(()), |compiled| compiled.map(drop))
    }

    /// Compiles within the current budget. The inner error is the reply for a syntax error.
    fn load(&mut self, source: &Source) -> Result<std::result::Result<Function, LoadError>> {
        if let Some(known) = self.compiled.get(&source.sha) {
            return Ok(Ok(known.clone()));
        }
        let compiled = match native::compile(&self.lua, source.lua(), &format!("@{}", source.place()))? {
            Ok(compiled) => compiled,
            Err(why) if source.function.is_some() => {
                return Ok(Err(LoadError::LibrarySyntax(why)));
            }
            Err(why) => return Ok(Err(LoadError::ScriptSyntax(why))),
        };
        if source.function.is_some() {
            compiled.set_environment(self.prelude.functions.clone())?;
        }
        if self.compiled.len() >= COMPILED_MAX {
            self.compiled.clear();
            self.registered.clear();
        }
        self.compiled.insert(source.sha.clone(), compiled.clone());
        Ok(Ok(compiled))
    }

    /// Loads a library, and returns the functions that it declares.
    ///
    /// # Errors
    /// The error reply if the library does not compile, fails while it runs, or declares no function.
    pub fn declared(&mut self, job: &Arc<Invocation>) -> std::result::Result<Vec<Declared>, String> {
        Ok(self.load_library(job)?)
    }

    fn load_library(&mut self, job: &Arc<Invocation>) -> std::result::Result<Vec<Declared>, LoadError> {
        let library = self.compile_within_limits(&job.source)?;
        let mut nothing = Trial::new(Machine::new(), 0);
        let progress = Progress::up_to(STEPS_TO_REGISTER);
        self.begin(job, &mut nothing, false, &progress);
        let budget = Budget::start(&self.resources, &progress, Usage::default());
        let registered = self.register(&library);
        let (_, stopped) = budget.finish();
        self.end(&mut nothing, &progress);
        let (declared, _) = conclude(registered, stopped).map_err(|Reason(end, _)| match end {
            End::TooLong => LoadError::RegistrationTimeout,
            _ => LoadError::RegistrationOutOfMemory,
        })??;
        if declared.is_empty() {
            return Err(LoadError::NoFunctions);
        }
        Ok(declared)
    }

    /// Runs a library and returns its declarations and its callbacks by name, or the error reply.
    fn register(&self, library: &Function) -> Result<std::result::Result<(Vec<Declared>, Table), LoadError>> {
        let (fine, found) = self.prelude.register.call::<(bool, Table)>(library)?;
        if !fine {
            let message = found.raw_get::<mlua::LuaString>("err")?.to_string_lossy();
            return Ok(Err(LoadError::RegistrationRaised(message)));
        }
        let (mut declared, callbacks) = (Vec::new(), self.lua.create_table()?);
        for entry in found.sequence_values::<Table>() {
            let function = registered(&entry?)?;
            let name = function.declared.name.to_ascii_lowercase();
            budget::retain(name.len() + function.declared.description.as_ref().map_or(0, String::len))?;
            if callbacks.contains_key(name.as_str())? {
                return Ok(Err(LoadError::DuplicateFunction));
            }
            callbacks.raw_set(name, function.callback)?;
            declared.push(function.declared);
        }
        Ok(Ok((declared, callbacks)))
    }

    /// Returns the function that `job` calls. The inner error means that the library fails to load or lacks the
    /// function.
    fn function(
        &mut self,
        library: &Function,
        job: &Invocation,
    ) -> Result<std::result::Result<Function, LoadError>> {
        if !self.registered.contains_key(&job.source.sha) {
            match self.register(library)? {
                Ok((_, callbacks)) => self.registered.insert(job.source.sha.clone(), callbacks),
                Err(why) => return Ok(Err(why)),
            };
        }
        let found: Option<Function> =
            self.registered[&job.source.sha].raw_get(job.source.name().to_ascii_lowercase())?;
        Ok(found.ok_or(LoadError::FunctionNotFound))
    }

    /// Runs a script on a copy of the state. If the script is stopped, its writes are rolled back.
    pub fn run(
        &mut self,
        job: &Arc<Invocation>,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
    ) -> Ran {
        self.run_metered(job, trial, disk_full, progress, &mut Usage::default())
    }

    /// As [`Vm::run`], continuing from `usage` and updating it.
    pub(crate) fn run_metered(
        &mut self,
        job: &Arc<Invocation>,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
        usage: &mut Usage,
    ) -> Ran {
        let before = trial.mark();
        self.begin(job, trial, disk_full, progress);
        let budget = Budget::start(&self.resources, progress, *usage);
        let reply = self.evaluate(job);
        let stopped;
        (*usage, stopped) = budget.finish();
        let (messages, refused, line) = self.end(trial, progress);
        let wrote = trial.mark() > before;
        let refused = refused.filter(|_| wrote);
        let Reason(end, text) = match conclude(reply, stopped.or(refused)) {
            Ok(reply) => return (Ok(reply), messages),
            Err(reason) => reason,
        };
        if wrote {
            trial.undo(before);
        }
        let why = match end {
            End::Killed | End::TooLong => self.placed(text, job, line.unwrap_or(1)),
            End::Memory | End::Elsewhere(_) => error(text),
        };
        (Err((end, why)), Vec::new())
    }

    fn placed(&self, text: &str, job: &Invocation, line: usize) -> Reply {
        error(format!("{text} script: {}, on @{}:{line}.", job.source.name(), job.source.place()))
    }

    /// Enables `redis.*` for this job. The VM takes `trial` until [`Vm::end`] returns it.
    fn begin(&mut self, job: &Arc<Invocation>, trial: &mut Trial, disk_full: bool, progress: &Arc<Progress>) {
        self.random.stir(trial.now_ms());
        *progress.function.lock() = job.source.function.is_some().then(|| job.clone());
        let placeholder = self.placeholder.take().unwrap_or_else(|| Trial::new(Machine::new(), 0));
        let lent = std::mem::replace(trial, placeholder);
        let calls = Calls::new(job.clone(), lent, disk_full, &self.resources);
        *self.now.lock() = Some(Running {
            calls,
            proto: Proto::Resp2,
            random: self.random,
            json: json_config::Config::default(),
            line: None,
        });
    }

    /// Call this after the budget has finished: a limit must not interrupt the cleanup. Returns the script's messages,
    /// the limit that it saw as an error reply, and the line at which it was stopped.
    fn end(
        &mut self,
        trial: &mut Trial,
        progress: &Progress,
    ) -> (Vec<Message>, Option<Reason>, Option<usize>) {
        tape::clear();
        self.tainted |= self.prelude.clean.call::<()>(()).is_err();
        let Some(running) = self.now.lock().take() else {
            unreachable!("begin put it there, and nobody else takes it")
        };
        self.random = running.random;
        *progress.function.lock() = None;
        self.placeholder = Some(std::mem::replace(trial, running.calls.trial));
        (running.calls.messages, running.calls.refused, running.line)
    }

    /// Runs the script and returns its reply. Fails only if the script was stopped or ran out of memory.
    fn evaluate(&mut self, job: &Invocation) -> Result<Reply> {
        let script = match self.load(&job.source)? {
            Ok(script) => script,
            Err(why) => return Ok(error(why)),
        };
        let function = match job.source.function {
            Some(_) => match self.function(&script, job)? {
                Ok(function) => Some(function),
                Err(why) => return Ok(error(why)),
            },
            None => None,
        };
        let strings = || job.keys.iter().chain(&job.args);
        budget::spend(strings().map(|string| 2 * STEP + string.len() / 4).sum())?;
        budget::observe_heap(strings().map(|string| string.len() + STRING_BYTES).sum())?;
        let entry = if function.is_some() { &self.prelude.call } else { &self.prelude.run };
        match native::run(&self.lua, entry, function.as_ref().unwrap_or(&script), [&job.keys, &job.args])? {
            Ending::Replied(reply) => Ok(reply),
            Ending::Returned(value) => {
                let proto = self.now.lock().as_ref().map_or(Proto::Resp2, |running| running.proto);
                let (reply, truncated) = from_lua(value, proto, &self.type_fields)?;
                if truncated && let Some(running) = self.now.lock().as_mut() {
                    running.calls.refused = Some(Reason::NESTING);
                }
                Ok(reply)
            }
            Ending::Raised(Value::Table(failure)) => {
                let text = failure.raw_get::<mlua::LuaString>("err")?.to_string_lossy();
                budget::retain(text.len())?;
                let line: usize = failure.raw_get("line")?;
                Ok(self.placed(&text, job, line))
            }
            // Only Lua's own out-of-memory error gets here.
            Ending::Raised(_) => Err(mlua::Error::runtime("ended")),
        }
    }
}

/// The result, unless a limit was reached. Ordinary errors are part of `T`: only a lack of memory escapes the prelude.
fn conclude<T>(result: Result<T>, stopped: Option<Reason>) -> std::result::Result<T, Reason> {
    match stopped {
        Some(reason) => Err(reason),
        None => result.map_err(|_| Reason::HEAP),
    }
}
