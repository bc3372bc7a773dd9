//! A node's interpreters behave as one, and the work for a script or library does not grow with the
//! number of others.

use support::Client;

use crate::scripts::{show, start};

fn eval(client: &mut Client, script: &str) -> String {
    show(&client.call(&["EVAL", script, "0"]))
}

#[test]
fn json_settings_apply_on_every_worker_until_script_flush() {
    let server = start("4", &[]);
    let mut clients = [(); 8].map(|()| server.client());
    let digits = "return #cjson.encode(1/3) - 2";
    clients.iter_mut().for_each(|client| assert_eq!(eval(client, digits), ":14"));
    eval(&mut clients[0], "cjson.encode_number_precision(3)");
    clients.iter_mut().for_each(|client| assert_eq!(eval(client, digits), ":3"));
    assert!(clients[0].run("SCRIPT FLUSH").is_ok());
    clients.iter_mut().for_each(|client| assert_eq!(eval(client, digits), ":14"));
}

#[test]
fn seeded_script_draws_the_same_numbers_concurrently_with_others() {
    let server = start("2", &["--busy-reply-threshold", "0"]);
    let script = "math.randomseed(KEYS[1]) local sum = 0
        for _ = 1, 20000 do sum = sum + math.random(52) end return sum";
    let deal = |client: &mut Client, seed| client.call(&["EVAL", script, "1", seed]).int();
    let expected = ["1", "2"].map(|seed| (seed, deal(&mut server.client(), seed)));
    std::thread::scope(|scope| {
        for (seed, sum) in expected {
            let mut client = server.client();
            scope.spawn(move || (0..20).for_each(|_| assert_eq!(deal(&mut client, seed), sum)));
        }
    });
}

fn library(name: &str, functions: &[&str], flags: &str) -> String {
    let register = |function| {
        format!(
            "redis.register_function{{function_name = '{function}', flags = {{{flags}}}, \
             callback = function() return '{name}' end}}\n"
        )
    };
    format!("#!lua name={name}\n{}", functions.iter().map(register).collect::<String>())
}

#[test]
fn counts_and_dump_follow_each_change_of_the_libraries() {
    let server = start("1", &[]);
    let mut client = server.client();
    let counts = |client: &mut Client| {
        let info = client.run("INFO memory").text().to_owned();
        ["number_of_libraries:", "number_of_functions:"].map(|name| {
            let value = info.lines().find_map(|line| line.strip_prefix(name));
            value.expect("a field").parse::<usize>().expect("a number")
        })
    };
    for (name, functions) in [("a", &["f", "g"][..]), ("b", &["h"]), ("a", &["F"]), ("b", &["g"])] {
        let code = library(name, functions, "'no-writes'");
        assert_eq!(client.call(&["FUNCTION", "LOAD", "REPLACE", &code]).text(), name);
    }
    assert_eq!(counts(&mut client), [2, 2]);
    assert_eq!(client.run("FCALL_RO G 0").text(), "b");
    let before = client.run("FUNCTION DUMP");
    assert!(client.run("FUNCTION DELETE a").is_ok());
    assert_eq!(counts(&mut client), [1, 1]);
    assert!(client.run("FUNCTION DUMP") != before);
    assert!(client.run("FUNCTION FLUSH").is_ok());
    assert_eq!(counts(&mut client), [0, 0]);
}

/// Quadratic registration would exceed the time limit of FUNCTION LOAD many times over.
#[test]
fn library_with_thousands_of_functions_loads() {
    let server = start("1", &[]);
    let mut client = server.client();
    let code = "#!lua name=many\nlocal function f() return 1 end
        for number = 1, 4000 do redis.register_function('f' .. number, f) end";
    support::eventually("the library loads within its time limit", || {
        !client.call(&["FUNCTION", "LOAD", code]).is_error()
    });
    assert_eq!(client.run("FCALL f4000 0").int(), 1);
    let twice = client.call(&["FUNCTION", "LOAD", &library("twice", &["x", "y", "x"], "")]);
    assert!(twice.text().contains("Function already exists in the library"), "{twice}");
}
