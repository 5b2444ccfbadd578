//! Every option of the Lua libraries either has its effect or is refused.

use crate::connection::Server;
use crate::scripts::eval;

/// Lines `SCRIPT => PART OF THE REPLY`.
async fn check(lines: &str) {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (script, wanted) = line.split_once(" => ").expect("SCRIPT => REPLY");
        let got = eval(&mut c, script, "k").await;
        let fits =
            wanted.strip_prefix('-').map_or(got == wanted, |part| got.starts_with('-') && got.contains(part));
        assert!(fits, "{script}\n  wanted {wanted}\n  got    {got}");
    }
}

#[tokio::test]
async fn cjson_settings_take_effect() {
    check(
        r#"
        cjson.decode_array_with_array_mt(true) return cjson.encode(cjson.decode('[[],{},[[]]]')) => [[],{},[[]]]
        return cjson.encode(cjson.decode('[[],{}]')) => [{},{}]
        cjson.decode_array_with_array_mt('on') getmetatable(cjson.decode('[]')).x = 1 => -readonly table
        return cjson.encode(setmetatable({}, {__is_cjson_array = true})) => []
        return cjson.encode(1/0) => -must not be NaN or Inf
        cjson.encode_invalid_numbers(true) return cjson.encode({1/0, -1/0, 0/0, 2}) => [inf,-inf,nan,2]
        return {cjson.encode_invalid_numbers('null'), cjson.encode({1/0, 2})} => [null [null,2]]
        return table.concat(cjson.decode('[0x10, +2, 03, -Infinity, inf]'), ' ') => 16 2 3 -inf inf
        cjson.decode_invalid_numbers(false) return table.concat(cjson.decode('[0, -0.5, 1e2]'), ' ') => 0 -0.5 100
        cjson.decode_invalid_numbers(false) return cjson.decode('0x10') => -found invalid number at character 1
        cjson.decode_invalid_numbers(false) return cjson.decode('[nan]') => -found invalid token at character 2
        cjson.encode_sparse_array('on') return cjson.encode({[99] = 1}) => {"99":1}
        cjson.encode_number_precision('3') return cjson.encode(1/3) => 0.333
        cjson.encode_keep_buffer(false) return tostring(cjson.encode_keep_buffer()) => false
        local own = cjson.new() own.encode_number_precision(2) return {own.encode(1/8), cjson.encode(1/8)} => [0.12 0.125]
        return cjson.decode('[}') => -Expected value but found T_OBJ_END
        "#,
    )
    .await;
}

#[tokio::test]
async fn options_without_an_effect_are_refused() {
    check(
        "
        cjson.encode_number_precision(15) => -expected integer between 1 and 14
        cjson.encode_max_depth('deep') => -number expected, got string
        cjson.encode_invalid_numbers('maybe') => -invalid option 'maybe'
        cjson.decode_max_depth(1, 2) => -found too many arguments
        redis.set_repl(redis.REPL_NONE) return 1 => 1
        redis.set_repl(redis.REPL_ALL) return 1 => 1
        return collectgarbage('stop') => 0
        collectgarbage('faster') => -invalid option 'faster'
        local weak = setmetatable({{}}, {__mode = 'v'}) collectgarbage() return #weak => 0
        return {redis.call('WAIT', 1, 0), redis.call('WAITAOF', 0, 1, 0)} => [0 [0 0]]
        ",
    )
    .await;
}

#[tokio::test]
async fn libraries_can_be_listed_and_stay_read_only() {
    check(
        "
        for name, value in pairs(redis) do if value == redis.call then return name end end => call
        for name, value in pairs(_G) do if value == cjson then return name end end => cjson
        return {(next(os)), tostring(next(os, 'clock'))} => [clock nil]
        return tostring(rawget(string, 'rep') == string.rep) => true
        local _, listed = pairs(string) listed.rep = nil => -readonly table
        for _, library in pairs(_G) do if library == math then library.pi = 3 end end => -readonly table
        return tostring(next(setmetatable({}, {__index = {1}}))) => nil
        pairs(1) => -bad argument #1 to 'pairs' (table expected, got number)
        ",
    )
    .await;
}

#[tokio::test]
async fn an_error_while_results_are_built_leaves_later_calls_intact() {
    check(
        "
        cmsgpack.unpack(string.char(129, 192, 1)) => -table index is nil
        pcall(cmsgpack.unpack, string.char(129, 192, 1)) return redis.call('ECHO', 'x') => x
        cmsgpack.unpack(string.rep('a', 9000)) => -too many results to unpack
        ",
    )
    .await;
}
