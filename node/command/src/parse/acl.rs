//! ACL and AUTH.

use super::*;
use crate::errors::wrong_arity;
use crate::facts::CATEGORIES;
use crate::request::Control;
use crate::request::acl::{AclCall, has_spaces};

fn call(call: AclCall) -> Parsed {
    Ok(Request::Control(Control::Acl(call)))
}

pub(crate) fn auth(args: &[Bytes]) -> Parsed {
    match args {
        [_, password] => Ok(Request::Control(Control::Auth { user: None, password: password.clone() })),
        [_, user, password] => {
            Ok(Request::Control(Control::Auth { user: Some(user.clone()), password: password.clone() }))
        }
        _ => Err(Refused::from(SYNTAX)),
    }
}

pub(crate) fn whoami(_: &[Bytes]) -> Parsed {
    call(AclCall::WhoAmI)
}

pub(crate) fn list(_: &[Bytes]) -> Parsed {
    call(AclCall::List)
}

pub(crate) fn users(_: &[Bytes]) -> Parsed {
    call(AclCall::Users)
}

pub(crate) fn getuser(args: &[Bytes]) -> Parsed {
    call(AclCall::GetUser(args[2].clone()))
}

pub(crate) fn setuser(args: &[Bytes]) -> Parsed {
    if has_spaces(&args[2]) {
        return Err(Refused::from("ERR Usernames can't contain spaces or null characters"));
    }
    call(AclCall::SetUser { name: args[2].clone(), rules: args[3..].to_vec() })
}

pub(crate) fn deluser(args: &[Bytes]) -> Parsed {
    if args[2..].iter().any(|name| name.as_ref() == crate::request::acl::DEFAULT) {
        return Err(Refused::from("ERR The 'default' user cannot be removed"));
    }
    call(AclCall::DelUser(args[2..].to_vec()))
}

pub(crate) fn cat(args: &[Bytes]) -> Parsed {
    match &args[2..] {
        [] => call(AclCall::Categories),
        [category] => match CATEGORIES.iter().find(|known| is(category, &known[1..])) {
            Some(known) => call(AclCall::Category(known)),
            None => Err(Refused::from(format!("ERR Unknown category '{}'", text(category)))),
        },
        _ => Err(wrong_arity("acl|cat")),
    }
}

const GENPASS_BITS_MAX: i64 = 4096;

pub(crate) fn genpass(args: &[Bytes]) -> Parsed {
    let bits = match &args[2..] {
        [] => 256,
        [bits] => int(bits)?,
        _ => return Err(wrong_arity("acl|genpass")),
    };
    if !(1..=GENPASS_BITS_MAX).contains(&bits) {
        return Err(Refused::from(format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to \
             {GENPASS_BITS_MAX}"
        )));
    }
    // A hex digit has four bits.
    call(AclCall::GenPass { digits: (bits as usize).div_ceil(4) })
}

pub(crate) fn log(args: &[Bytes]) -> Parsed {
    match &args[2..] {
        [] => call(AclCall::Log { count: 10 }),
        [word] if is(word, "RESET") => call(AclCall::LogReset),
        [count] => call(AclCall::Log { count: not_negative(int(count)?) as usize }),
        _ => Err(wrong_arity("acl|log")),
    }
}

pub(crate) fn dryrun(args: &[Bytes]) -> Parsed {
    call(AclCall::DryRun { name: args[2].clone(), args: args[3..].to_vec() })
}

pub(crate) fn load_save(_: &[Bytes]) -> Parsed {
    Err(Refused::from(
        "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL \
         SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order \
         to store users in the Redis configuration.",
    ))
}

pub(crate) fn help(_: &[Bytes]) -> Parsed {
    super::help(
        "ACL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "CAT [<category>]",
            "    List the command categories, or the commands in one category.",
            "DELUSER <username> [<username> ...]",
            "    Remove users from the cluster and close their connections.",
            "DRYRUN <username> <command> [<arg> ...]",
            "    Check whether a user may run a command, without running it.",
            "GETUSER <username>",
            "    Return the flags, password hashes and permissions of a user.",
            "GENPASS [<bits>]",
            "    Return a new random password of <bits> bits, 256 by default.",
            "LIST",
            "    List the users with their rules, one per line.",
            "LOAD",
            "    Not supported: users are stored in the cluster, not in a file.",
            "LOG [<count> | RESET]",
            "    List the commands and logins that this node recently denied. RESET clears the list.",
            "SAVE",
            "    Not supported: users are stored in the cluster, not in a file.",
            "SETUSER <username> <attribute> [<attribute> ...]",
            "    Create a user or change its rules, on all nodes of the cluster.",
            "USERS",
            "    List the names of the users.",
            "WHOAMI",
            "    Return the name of the user that this connection is logged in as.",
            "HELP",
            "    Print this help.",
        ],
    )
}
