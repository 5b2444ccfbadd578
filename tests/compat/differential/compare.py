"""What of two replies has to be equal. Everything that is passed over has a name, and a line in docs/compatibility.md."""
import re

AUTO_ID = re.compile(rb"1[0-9]{12}-[0-9]+")
# How far two servers may be apart.
TIMES = {"TTL": 5, "EXPIRETIME": 5, "PTTL": 5000, "PEXPIRETIME": 5000}
TIMES |= {f"H{name}": apart for name, apart in TIMES.items()}

# Name: since which version of Redis both behave alike, or None where Weir differs from all.
DIFFERENCES = {
    "clock": None,
    "digits": None,
    "blocks": None,
    "bytes-in-errors": None,
    "draws": None,
    "encoding": None,
    "lag": None,
    "memory": None,
    "payload": None,
    "order-of-keys": None,
    "order-of-members": None,
    "producers": None,
    "references": None,
    "restored-activity": None,
    "unknown-command": (8, 10),
    "broken-exec": (8, 10),
    "plus-id": (7, 4),
    "script-name": (7, 4),
    "stored-twice": (8, 10),
    "unbalanced": (8, 10),
    "new-fields": (8, 8),
    "old-lag": (8, 0),
    "old-cursor": (7, 2),
}


# Of XINFO, and since when.
NEW_FIELDS = {word: (8, 6) for word in (b"idmp-duration", b"idmp-maxsize", b"pids-tracked", b"iids-tracked", b"iids-added", b"iids-duplicates")}
NEW_FIELDS |= {b"nacked-count": (8, 8), b"inactive": (7, 2), b"active-time": (7, 2)}


# Answers in the order of a hash table in Redis, in that of the bytes here.
UNORDERED = {"HGETALL", "HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP"}
# The same with a cursor in front.
SCANS = {"SSCAN", "HSCAN", "ZSCAN"}
# Answers with a draw.
DRAWS = {"SRANDMEMBER", "ZRANDMEMBER"}
# What becomes of a value as it grows. In Redis it stays so when the value shrinks again.
ENCODINGS = ([b"listpack", b"listpackex", b"hashtable"], [b"intset", b"listpack", b"hashtable"], [b"listpack", b"skiplist"], [b"listpack", b"quicklist"])


def numbers(reply):
    """The reply with its doubles as numbers instead of digits."""
    kind, value = reply
    if kind == "*":
        return ("*", [numbers(one) for one in value] if isinstance(value, list) else value)
    try:
        return ("number", float(value)) if kind in "$," and value != b"nan" else reply
    except ValueError:
        return reply


# A run of some hundred thousand commands may not come upon these; some servers lack what they are about.
RARE = {"lag", "producers", "restored-activity", "script-name", "stored-twice"}


class Comparison:
    def __init__(self, version):
        """The version of Redis, as a pair, that the other server is."""
        self.version = version
        self.seen = {}
        # Payloads went both ways since the keys were last flushed.
        self.crossed = False

    def note(self, name):
        self.seen[name] = self.seen.get(name, 0) + 1

    def may_see(self, name):
        """Whether the difference is one from this server."""
        return DIFFERENCES[name] is None or DIFFERENCES[name] > self.version

    def equal(self, args, ours, theirs):
        if args and args[0].upper() in TIMES and ours[0] == theirs[0] == ":" and min(ours[1], theirs[1]) > 0:
            self.note("clock")
            return abs(ours[1] - theirs[1]) <= TIMES[args[0].upper()]
        if args and args[0].upper() in TIMES and ours[0] == theirs[0] == "*" and len(ours[1]) == len(theirs[1]):
            # Of fields.
            return all(self.equal(args, *pair) for pair in zip(ours[1], theirs[1]))
        if args and args[0].upper().endswith("SCAN") and self.version < (7, 2) and ours == ("-", "ERR invalid cursor"):
            self.note("old-cursor")
            return True
        name = args[0].upper() if args else ""
        words = [str(word).upper() for word in args]
        if name == "DBSIZE" and ours[0] == theirs[0] == ":" and ours[1] < theirs[1] <= ours[1] + 2:
            # Redis counts keys that have ended until it comes by.
            self.note("clock")
            return True
        if name == "XREAD" and "+" in words and self.version < (7, 4) and theirs[0] == "-":
            self.note("plus-id")
            return True
        if name == "SORT" and words.count("STORE") > 1 and self.version < (8, 10) and ours[0] == theirs[0] == "-":
            self.note("stored-twice")
            return True
        if self.may_see("script-name") and ours[0] == theirs[0] == "-" and " script: on @" in theirs[1]:
            self.note("script-name")
            ours = ("-", re.sub(r" script: [0-9a-f]{40}, on @", " script: on @", ours[1]))
        if name == "OBJECT" and ours[0] == theirs[0] == "$" and ours != theirs:
            if theirs[1].startswith(b"template-"):
                # Of HIMPORT.
                self.note("encoding")
                return ours[1] in ENCODINGS[0]
            for words in ENCODINGS:
                if ours[1] in words and theirs[1] in words:
                    self.note("encoding")
                    return words.index(ours[1]) < words.index(theirs[1])
        if name in SCANS and ours[0] == theirs[0] == "*" and (theirs[1][0] != ("$", b"0") or args[2] not in (0, "0")):
            # How far a call gets is each server's own affair.
            self.note("order-of-members")
            return ours[1][1][0] == "*"
        if name == "SCAN" and ours[0] == theirs[0] == "*" and theirs[1][0] != ("$", b"0"):
            # With as many keys as it is to answer, Redis may have been through all of them without knowing it.
            self.note("order-of-keys")
            return set(theirs[1][1][1]) <= set(ours[1][1][1])
        ours, theirs = self.plain(args, ours), self.plain(args, theirs)
        if ours != theirs and name.lstrip("B").startswith("Z") and numbers(ours) == numbers(theirs):
            self.note("digits")
            return True
        return ours == theirs

    def plain(self, args, reply):
        """The reply without what may differ."""
        name = args[0].upper() if args else ""
        sub = str(args[1]).upper() if len(args) > 1 else ""
        reply = self.anonymous(reply)
        if reply[0] in "-+":
            if "\ufffd" in reply[1]:
                self.note("bytes-in-errors")
            if reply[1].startswith("ERR The + ID is meaningless") and self.version < (7, 2):
                self.note("plus-id")
                return ("-", "ERR Invalid stream ID specified as stream command argument")
            if name == "EXEC" and self.version < (8, 10) and reply[1].startswith(("CROSSSLOT", "EXECABORT")):
                self.note("broken-exec")
                return ("-", "EXECABORT")
            if reply[1].startswith("ERR Unbalanced ") and self.version < (8, 10):
                self.note("unbalanced")
                return ("-", "ERR Unbalanced")
            if reply[1].endswith("', with args beginning with: "):
                self.note("unknown-command")
                return ("-", reply[1].removesuffix(", with args beginning with: "))
            return reply
        if name == "XINFO" and reply[0] in "*%":
            return self.info(sub, args, reply)
        if name == "XPENDING" and len(args) > 3 and reply[0] == "*":
            return ("*", [self.without(row, 2) for row in reply[1]])
        if name == "XREADGROUP" and reply[0] in "*%":
            return self.delivered(reply)
        if name in UNORDERED and reply[0] in "*~%":
            self.note("order-of-members")
            in_pairs = name == "HGETALL" and reply[0] == "*"
            return (reply[0], sorted(zip(reply[1][::2], reply[1][1::2]) if in_pairs else reply[1]))
        if name == "HSCAN" and reply[0] == "*":
            self.note("order-of-members")
            (_, cursor), (_, found) = reply[1]
            found = found if "NOVALUES" in (str(arg).upper() for arg in args) else list(zip(found[::2], found[1::2]))
            return ("*", [cursor, ("*", sorted(found))])
        if name == "HRANDFIELD" and reply[0] in "$*":
            self.note("draws")
            return self.drawn(args, reply)
        if name in SCANS and reply[0] == "*":
            self.note("order-of-members")
            found = reply[1][1][1]
            # With its score each, or alone.
            found = sorted(zip(found[::2], found[1::2])) if name == "ZSCAN" else sorted(found)
            return ("*", [reply[1][0], ("*", [("*", list(one)) if name == "ZSCAN" else one for one in found])])
        if name in ("SORT", "SORT_RO") and reply[0] == "*" and self.is_unsorted(args):
            self.note("order-of-members")
            return ("*", len(reply[1]) if "LIMIT" in str(args).upper() else sorted(reply[1]))
        if name in DRAWS and reply[0] in "*$":
            self.note("draws")
            return (reply[0], len(reply[1]) if reply[0] == "*" else "a member")
        if name == "KEYS" and reply[0] == "*":
            self.note("order-of-keys")
            return ("*", sorted(reply[1]))
        if name == "SCAN" and reply[0] == "*":
            self.note("order-of-keys")
            return ("*", [reply[1][0], ("*", sorted(reply[1][1][1]))])
        if name == "RANDOMKEY" and reply[0] == "$":
            self.note("order-of-keys")
            return ("$", b"a key")
        if name == "DUMP" and reply[0] == "$":
            self.note("payload")
            return ("$", b"a payload")
        if name == "MEMORY" and reply[0] == ":":
            self.note("memory")
            return (":", "bytes")
        if name == "OBJECT" and sub == "REFCOUNT" and reply[0] == ":":
            self.note("references")
            return (":", "references")
        if name == "OBJECT" and sub == "ENCODING" and reply in (("$", b"raw"), ("$", b"embstr"), ("$", b"int")):
            self.note("encoding")
            return ("$", b"a string's")
        return reply

    def drawn(self, args, reply):
        """Those of a draw with repetitions, or of some out of many, may be others."""
        if reply[0] == "$":
            return ("$", b"a field")
        flat = len(args) > 3 and all(one[0] == "$" for one in reply[1])
        found = list(zip(reply[1][::2], reply[1][1::2])) if flat else reply[1]
        return ("*", sorted(found) if len(found) < int(args[2]) else len(found))

    def is_unsorted(self, args):
        """Of a SORT: it may answer a set as it is, or elements without a difference in any order."""
        by = [str(pattern) for word, pattern in zip(args, args[1:]) if str(word).upper() == "BY"]
        return any("*" not in pattern for pattern in by) or (by and "ALPHA" in str(args).upper())

    def anonymous(self, reply):
        """Ids made from clocks."""
        kind, value = reply
        if kind == "$" and AUTO_ID.fullmatch(value):
            self.note("clock")
            return ("$", b"auto")
        if kind == "*":
            return ("*", [self.anonymous(one) for one in value])
        if kind == "%":
            return ("%", [(self.anonymous(a), self.anonymous(b)) for a, b in value])
        return reply

    def without(self, row, at):
        """-1 says something; other times do not."""
        if row[0] != "*" or len(row[1]) <= at or row[1][at] == (":", -1):
            return row
        self.note("clock")
        return ("*", row[1][:at] + [(":", "time")] + row[1][at + 1:])

    def delivered(self, reply):
        """With CLAIM entries have an age."""
        streams = reply[1] if reply[0] == "%" else [tuple(one[1]) for one in reply[1]]
        return (reply[0], [(key, self.aged(entries)) for key, entries in streams])

    def aged(self, entries):
        if entries[0] != "*":
            return entries
        aged = [entry for entry in entries[1] if entry[0] == "*" and len(entry[1]) == 4]
        claimed = sorted(self.without(entry, 2) for entry in aged if entry[1][3] != (":", 0))
        return ("*", claimed + [self.without(entry, 2) if entry in aged else entry for entry in entries[1] if entry not in aged or entry[1][3] == (":", 0)])

    def info(self, sub, args, reply):
        if sub in ("GROUPS", "CONSUMERS"):
            return ("*", [self.fields(sub, one) for one in reply[1]])
        return self.fields("FULL" if len(args) > 3 else sub, reply)

    def fields(self, sub, reply):
        pairs = reply[1] if reply[0] == "%" else list(zip(reply[1][::2], reply[1][1::2]))
        kept = []
        for name, value in pairs:
            word = name[1]
            if word in NEW_FIELDS and NEW_FIELDS[word] > self.version:
                self.note("new-fields")
                continue
            if word in (b"radix-tree-keys", b"radix-tree-nodes"):
                self.note("blocks")
                continue
            if word == b"lag" and self.version < (8, 0):
                self.note("old-lag")
                continue
            if word == b"lag" and value[0] == ":" and value[1] < 0:
                self.note("lag")
                value = (":", 0)
            if word == b"pids-tracked":
                self.note("producers")
                continue
            if word in (b"idle", b"seen-time"):
                self.note("clock")
                continue
            if word in (b"inactive", b"active-time"):
                if self.crossed:
                    self.note("restored-activity")
                    continue
                self.note("clock")
                value = (":", value[1] if value[1] == -1 else "time")
            if sub == "FULL" and word == b"groups":
                value = ("*", [self.fields("FULL", group) for group in value[1]])
            if sub == "FULL" and word == b"consumers":
                value = ("*", [self.fields("CONSUMER", consumer) for consumer in value[1]])
            if word == b"pending" and value[0] == "*":
                value = ("*", [self.without(row, 1 if sub == "CONSUMER" else 2) for row in value[1]])
            kept.append((name, value))
        return (reply[0], kept)
