//! The ACL and AUTH commands in the command table.

use super::*;
use crate::parse::acl;

const SERVER: &str = "server";
const ANYTIME: Flags = NOSCRIPT | LOADING | STALE;

pub(super) const ROWS: &[Row] = &[container("acl", ACL).doc(
    SERVER,
    "6.0.0",
    "depends on the subcommand",
    "Manages users and their permissions.",
    "",
)];

const ACL: &[Row] = &[
    plain("acl|cat", -2, ANYTIME, acl::cat).doc(
        SERVER,
        "6.0.0",
        "O(1)",
        "Lists the command categories, or the commands in one category.",
        "[category]",
    ),
    plain("acl|deluser", -3, ANYTIME | ADMIN, acl::deluser).doc(
        SERVER,
        "6.0.0",
        "O(1) for each user, and one consensus round",
        "Removes users from the cluster and closes their connections.",
        "username [username ...]",
    ),
    plain("acl|dryrun", -4, ANYTIME | ADMIN, acl::dryrun).doc(
        SERVER,
        "7.0.0",
        "O(1)",
        "Checks whether a user may run a command, without running it.",
        "username command [arg ...]",
    ),
    plain("acl|genpass", -2, ANYTIME, acl::genpass).doc(
        SERVER,
        "6.0.0",
        "O(1)",
        "Returns a new random password.",
        "[bits]",
    ),
    plain("acl|getuser", 3, ANYTIME | ADMIN, acl::getuser).doc(
        SERVER,
        "6.0.0",
        "O(N), N being the rules of the user",
        "Returns the flags, password hashes and permissions of a user.",
        "username",
    ),
    plain("acl|list", 2, ANYTIME | ADMIN, acl::list).doc(
        SERVER,
        "6.0.0",
        "O(N), N being the users",
        "Lists the users with their rules, one per line.",
        "",
    ),
    plain("acl|load", 2, ANYTIME | ADMIN, acl::load_save).doc(
        SERVER,
        "6.0.0",
        "O(1)",
        "Not supported: users are stored in the cluster, not in a file.",
        "",
    ),
    plain("acl|log", -2, ANYTIME | ADMIN, acl::log).doc(
        SERVER,
        "6.0.0",
        "O(N), N being the entries returned",
        "Lists the commands and logins that this node recently denied.",
        "[count|RESET]",
    ),
    plain("acl|save", 2, ANYTIME | ADMIN, acl::load_save).doc(
        SERVER,
        "6.0.0",
        "O(1)",
        "Not supported: users are stored in the cluster, not in a file.",
        "",
    ),
    plain("acl|setuser", -3, ANYTIME | ADMIN, acl::setuser).doc(
        SERVER,
        "6.0.0",
        "O(N), N being the rules, and one consensus round",
        "Creates a user or changes its rules, on all nodes of the cluster.",
        "username [rule [rule ...]]",
    ),
    plain("acl|users", 2, ANYTIME | ADMIN, acl::users).doc(
        SERVER,
        "6.0.0",
        "O(N), N being the users",
        "Lists the names of the users.",
        "",
    ),
    plain("acl|whoami", 2, ANYTIME, acl::whoami).doc(
        SERVER,
        "6.0.0",
        "O(1)",
        "Returns the name of the user that this connection is logged in as.",
        "",
    ),
    plain("acl|help", 2, LOADING | STALE, acl::help).doc(
        SERVER,
        "6.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];
