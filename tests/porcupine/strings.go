package main

// stringState is the value of a string key.
type stringState struct {
	exists bool
	value  string
}

var stringKind = keyKind{name: "string", empty: stringState{}, parse: parser(stringRules, acceptString)}

var stringRules = []rule[stringState]{
	{pattern: "GET <key>", readOnly: true, run: func(s stringState, _ arguments) (stringState, any) {
		return s, s.reply()
	}},
	{pattern: "SET <key> <value>", run: func(_ stringState, a arguments) (stringState, any) {
		return stringState{true, a.value}, "OK"
	}},
	{pattern: "SET <key> <value> GET", run: func(s stringState, a arguments) (stringState, any) {
		return stringState{true, a.value}, s.reply()
	}},
	{pattern: "SET <key> <value> NX", run: func(s stringState, a arguments) (stringState, any) {
		if s.exists {
			return s, nil
		}
		return stringState{true, a.value}, "OK"
	}},
	{pattern: "APPEND <key> <value>", run: func(s stringState, a arguments) (stringState, any) {
		value := s.value + a.value
		return stringState{true, value}, integer(len(value))
	}},
	{pattern: "GETDEL <key>", run: func(s stringState, _ arguments) (stringState, any) {
		return stringState{}, s.reply()
	}},
}

func (s stringState) equal(other state) bool {
	return s == other
}

func (s stringState) reply() any {
	if !s.exists {
		return nil
	}
	return s.value
}

func acceptString(after stringState, expected, actual any) (stringState, bool) {
	return after, expected == actual
}
