package dialogue

import (
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// batch sends messages as one fast-ingest batch, each given as its id and the sequence that it expects, or "end", or "gap"
// for one that is lost on the way. Without an "end" the last one ends the batch. The answers are noted up to that to the end.
func (x *scriptClient) batch(id string, messages ...string) {
	x.t.Helper()
	inbox := x.nc.NewInbox()
	sub, err := x.nc.SubscribeSync(inbox + ".>")
	if err != nil {
		x.t.Fatal(err)
	}
	for i, text := range messages {
		if text == "gap" {
			continue
		}
		m := &nats.Msg{Subject: "s.a"}
		op := 3
		if id, fence, ok := strings.Cut(text, " "); ok {
			m = x.message("s.a", msgID, id, expected, fence)
			op = min(i, 1)
			if i == len(messages)-1 {
				op = 2
			}
		}
		m.Reply = fmt.Sprintf("%s.%s.500.fail.%d.%d.$FI", inbox, id, i+1, op)
		if err := x.nc.PublishMsg(m); err != nil {
			x.t.Fatal(err)
		}
	}
	for {
		m, err := sub.NextMsg(5 * time.Second)
		if err != nil {
			x.t.Fatal(err)
		}
		x.add("%s: %s", id, plain(m.Data))
		if !strings.HasPrefix(string(m.Data), `{"type"`) {
			_ = sub.Unsubscribe()
			return
		}
	}
}

// batchScripts are those of one server.
var batchScripts = []script{
	{"batch", limits{}, func(x *scriptClient) {
		x.batch("b1", "a 0", "b 1", "c 2", "end")
		x.batch("b2", "d 3", "end")
		x.info()
	}},
	{"batch that its last message ends", limits{}, func(x *scriptClient) {
		x.batch("b1", "a 0", "b 1", "c 2")
		x.batch("b2", "d 3", "a 4")
		x.batch("b3", "e 4", "f 9")
		x.batch("b4", "f 5", "g 9", "h 7")
		x.info()
	}},
	{"batch of one", limits{}, func(x *scriptClient) {
		x.batch("b1", "a 0")
		x.batch("b2", "b 7")
		x.batch("b3", "a 1")
		x.batch("b4", "a 7")
		x.batch("b5", "b 1")
		x.info()
	}},
	{"batch that is asked about when it is over", limits{}, func(x *scriptClient) {
		x.batch("b1", "a 0", "b 1", "end")
		x.batch("b1", "gap", "gap", "end")
		x.batch("b2", "c 2")
		x.batch("b2", "gap", "end")
	}},
	{"batch in which one does not fit", limits{}, func(x *scriptClient) {
		x.batch("b1", "a 0", "b 7", "c 2", "end")
		x.info()
	}},
	{"batch that begins at a wrong place", limits{}, func(x *scriptClient) {
		x.batch("b1", "a 7", "b 1", "end")
		x.info()
	}},
	{"batch behind a foreign message", limits{}, func(x *scriptClient) {
		x.send("s.b")
		x.batch("b1", "a 0", "b 1", "c 2", "end")
		x.batch("b2", "a 1", "b 2", "end")
	}},
	{"batch that begins with a duplicate", limits{}, func(x *scriptClient) {
		x.send("s.a", msgID, "a", expected, "0")
		x.batch("b1", "a 1", "b 1", "end")
		x.info()
	}},
	{"batch whose duplicate has the place of a foreign message", limits{}, func(x *scriptClient) {
		x.send("s.a", msgID, "a")
		x.batch("b1", "a 0", "b 1", "c 2")
		x.send("s.b")
		x.batch("b2", "a 3", "d 4")
		x.info()
	}},
	{"batch with a duplicate in the middle", limits{}, func(x *scriptClient) {
		x.send("s.a", msgID, "b", expected, "0")
		x.batch("b1", "a 1", "b 2", "c 3", "end")
		x.info()
	}},
	{"batch with a duplicate at its end", limits{}, func(x *scriptClient) {
		x.send("s.a", msgID, "b", expected, "0")
		x.batch("b1", "a 1", "b 2", "end")
	}},
	{"batch of which one message is lost", limits{}, func(x *scriptClient) {
		x.batch("b1", "a 0", "gap", "c 2", "end")
		x.info()
	}},
	{"batch that fills the stream", limits{messages: 2}, func(x *scriptClient) {
		x.batch("b1", "a 0", "b 1", "c 2", "end")
		x.batch("b2", "c 2", "end")
		x.info()
	}},
}
