from cases import Case, each_case

from relay_inbox._savepoints import Savepoints, sender

SENDERS = {"handler": None, "orm": object(), "other": object()}


@each_case("savepoints.json", "attempts")
def test_which_attempts_must_not_commit(case: Case) -> None:
    savepoints = Savepoints()
    for statement in case["statements"]:
        name, query = statement.split(": ")
        token = sender.set(SENDERS[name])
        savepoints.note_statement()
        savepoints.follow(query)
        sender.reset(token)
    if case["fault"] is None:
        assert savepoints.fault is None
    else:
        assert case["fault"] in str(savepoints.fault)
