"""Random commands over sorted sets: `table` answers weights, the version of Redis that is needed, and what makes a command."""
KEYS = [f"{{d}}z{n}" for n in range(4)]
# Members and scores are in the same order here, as ranges by member require. No other command meets these keys.
NAMED = [f"{{d}}zl{n}" for n in range(3)]
MEMBERS = [chr(ord("a") + n) for n in range(12)] + ["", "1", "-1", "4095", "1.5", "x" * 70, "\xff\r\n\0", "12345678901234567890"]
SCORES = [*range(-4, 9), *range(-4, 9), 1.5, -0.25, "1e3", "+7", "1e21", "1e-7", "123456789.125", "inf", "-inf", "+Infinity"]
BAD_SCORES = ["nan", "x", "", "1e400", "1e-400", "1 "]
# Valkey no longer reads these.
ODD_SCORES = [" 1", "0x10", "-0X1.8p1"]


class SortedSets:
    def __init__(self, commands):
        self.c = commands

    def key(self):
        return self.c.random.choice(KEYS) if self.c.random.random() < 0.97 else self.c.key()

    def member(self):
        return self.c.random.choice(MEMBERS)

    def members(self, most=4):
        return [self.member() for _ in range(self.c.random.randrange(1, most + 1))]

    def score(self):
        chance = self.c.random.random()
        odd = ODD_SCORES if self.c.since >= (8, 0) else BAD_SCORES
        return self.c.random.choice(SCORES if chance < 0.97 else BAD_SCORES if chance < 0.99 else odd)

    def add(self):
        c = self.c
        options = c.maybe(0.15, c.one_of("NX", "XX")) + c.maybe(0.15, c.one_of("GT", "LT")) + c.maybe(0.2, "CH")
        if c.random.random() < 0.2:
            return ["ZADD", self.key(), *options, "INCR", self.score(), self.member()]
        pairs = [arg for member in self.members(6) for arg in (self.score(), member)]
        return ["ZADD", self.key(), *options, *pairs]

    def one(self):
        key, member, rank = self.key(), self.member(), self.c.one_of("ZRANK", "ZREVRANK")
        with_score = self.c.maybe(0.4, "WITHSCORE")
        if self.c.since < (7, 2):
            # It takes no more arguments there, and none is added to what waits.
            self.c.waiting = [[rank, key, member]]
            return ["ZCARD", key]
        return list(self.c.one_of(
            ("ZINCRBY", key, self.score(), member), ("ZREM", key, *self.members()), ("ZCARD", key), ("ZSCORE", key, member),
            ("ZMSCORE", key, *self.members()), (rank, key, member, *with_score), (rank, key, member)))

    def ranks(self):
        return [self.c.random.randrange(-6, 7), self.c.random.randrange(-6, 7)]

    def bounds(self):
        def bound():
            return self.c.one_of("-inf", "+inf", "", self.score(), self.score(), f"({self.score()}")
        return [bound(), bound()]

    def names(self):
        def bound():
            return self.c.one_of("-", "+", f"[{self.member()}", f"({self.member()}", f"[{self.member()}", f"({self.member()}",
                                 *self.c.maybe(0.05, "a", ""))
        return [bound(), bound()]

    def limit(self, chance=0.3):
        # Valkey takes an offset below zero for none.
        first = -1 if self.c.since >= (8, 0) else 0
        return self.c.maybe(chance, "LIMIT", self.c.random.randrange(first, 4), self.c.random.randrange(-1, 6))

    def shown(self):
        return self.c.maybe(0.5, "WITHSCORES")

    def range(self):
        c, key = self.c, self.key()
        reverse = c.maybe(0.4, "REV")
        return list(c.one_of(
            ("ZRANGE", key, 0, -1, *self.shown()), ("ZRANGE", key, *self.ranks(), *reverse, *self.shown()),
            ("ZRANGE", key, *self.bounds(), "BYSCORE", *reverse, *self.limit(), *self.shown()),
            ("ZREVRANGE", key, *self.ranks(), *self.shown()), ("ZCOUNT", key, *self.bounds()),
            (c.one_of("ZRANGEBYSCORE", "ZREVRANGEBYSCORE"), key, *self.bounds(), *self.shown(), *self.limit()),
            ("ZRANGESTORE", self.key(), key, *self.ranks(), *reverse),
            ("ZRANGESTORE", self.key(), key, *self.bounds(), "BYSCORE", *reverse, *self.limit())))

    def by_name(self):
        c, key = self.c, self.c.random.choice(NAMED)
        # All members share a score, each has its own, or three do.
        per_score = (len(MEMBERS), 1, 3)[NAMED.index(key)]
        more = [arg for member in self.members(6) for arg in (sorted(MEMBERS).index(member) // per_score - 4, member)]
        # These wait, so that none is spoiled: another score would spoil the order.
        c.waiting = [list(c.one_of(
            ("ZRANGE", key, *self.names(), "BYLEX", *c.maybe(0.4, "REV"), *self.limit()), ("ZLEXCOUNT", key, *self.names()),
            (c.one_of("ZRANGEBYLEX", "ZREVRANGEBYLEX"), key, *self.names(), *self.limit()),
            ("ZREMRANGEBYLEX", key, *self.names()),
            ("ZRANGESTORE", self.key(), key, *self.names(), "BYLEX", *c.maybe(0.4, "REV"), *self.limit()))), ["ZADD", key, *more]]
        return ["ZCARD", key]

    def take(self):
        c, key, pop = self.c, self.key(), self.c.one_of("ZPOPMIN", "ZPOPMAX")
        keys = [self.key() for _ in range(c.random.randrange(1, 4))]
        several = [("ZMPOP", len(keys), *keys, c.one_of("MIN", "MAX"), *c.maybe(0.5, "COUNT", c.random.randrange(0, 4)))]
        # One that finds nothing waits for a moment.
        several += [(f"B{pop}", *keys, 0.001)] + [("BZMPOP", 0.001, *one[1:]) for one in several]
        return list(c.one_of(
            (pop, key), (pop, key, c.random.randrange(-1, 4)), ("ZREMRANGEBYRANK", key, *self.ranks()),
            ("ZREMRANGEBYSCORE", key, *self.bounds()), *(several if c.since >= (7, 0) else [])))

    def combine(self):
        c = self.c
        # Sets count too.
        keys = [self.key() if c.random.random() < 0.9 else c.one_of("{d}u0", "{d}u1") for _ in range(c.random.randrange(1, 4))]
        aggregates = ["SUM", "MIN", "MAX"] + (["COUNT"] if c.since >= (8, 8) else [])
        weights = [c.one_of(1, 2, -1, 0.5, 0, "inf", *c.maybe(0.05, "nan", "x")) for _ in keys]
        scored = c.maybe(0.3, "WEIGHTS", *weights) + c.maybe(0.4, "AGGREGATE", c.random.choice(aggregates))
        name, options = c.one_of(("ZUNION", scored), ("ZINTER", scored), ("ZDIFF", []))
        if c.random.random() < 0.4:
            return [f"{name}STORE", self.key(), len(keys), *keys, *options]
        if name == "ZINTER" and c.since >= (7, 0) and c.random.random() < 0.3:
            return ["ZINTERCARD", len(keys), *keys, *c.maybe(0.4, "LIMIT", c.random.randrange(-1, 4))]
        return [name, len(keys), *keys, *options, *self.shown()]

    def walk(self):
        c, key = self.c, self.key()
        count = c.maybe(0.8, c.one_of(0, 1, 2, 1000, -1, -7, -9223372036854775808))
        pattern = c.maybe(0.4, "MATCH", c.one_of("*", "[a-e]", "1*", "nothing"))
        return list(c.one_of(("ZRANDMEMBER", key, *count, *(self.shown() if count else [])),
                             ("ZSCAN", key, c.one_of(0, 0, 0, 0, "x"), *pattern, *c.maybe(0.4, "COUNT", c.one_of(10, 1000)))))

    def set(self):
        return ["SADD", self.c.one_of("{d}u0", "{d}u1"), *self.members()]


def table(c):
    of = SortedSets(c)
    return [(14, (5, 0), of.add), (10, (5, 0), of.one), (14, (6, 2), of.range), (4, (6, 2), of.by_name), (5, (5, 0), of.take),
            (9, (6, 2), of.combine), (1, (5, 0), of.set), (2, (6, 2), of.walk)]
