"""Keyspace notifications: what each server tells while a command runs."""
from wire import Connection


class Ear:
    def __init__(self, port):
        self.listener, self.caller = Connection(port), Connection(port)
        assert self.caller.call("CONFIG", "SET", "notify-keyspace-events", "KEAnoc") == ("+", "OK")
        self.listener.call("PSUBSCRIBE", "__key*__:*")
        self.listener.call("SUBSCRIBE", "end")

    def heard(self):
        """Since the last call, in order. What ended by itself is left out: the two clocks differ."""
        self.caller.call("PUBLISH", "end", "")
        heard = []
        while True:
            message = [part[1] for part in self.listener.read()[1]]
            if message[0] == b"message":
                return [one for one in heard if b"expired" not in one[0] + one[1]]
            heard.append(tuple(message[2:]))
