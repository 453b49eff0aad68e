package dialogue

import "github.com/nats-io/nats.go"

// own returns a message under s.own, with a subject fence unless fence is empty.
func (x *scriptClient) own(id, fence string) *nats.Msg {
	if fence == "" {
		return x.message("s.own.a", msgID, id)
	}
	return x.message("s.own.a", msgID, id, "Nats-Expected-Last-Subject-Sequence", fence, "Nats-Expected-Last-Subject-Sequence-Subject", "s.own.>")
}

// atomic sends messages with these ids as an atomic batch, and notes the answer to its commit. "gap" is lost on the way.
func (x *scriptClient) atomic(batch, fence string, ids ...string) {
	x.t.Helper()
	for i, id := range ids {
		m := x.own(id, fence)
		fence = ""
		m.Header.Set("Nats-Batch-Id", batch)
		m.Header.Set("Nats-Batch-Sequence", number(i+1))
		switch {
		case i == len(ids)-1:
			m.Header.Set("Nats-Batch-Commit", "1")
			x.answer(m)
		case id != "gap":
			if err := x.nc.PublishMsg(m); err != nil {
				x.t.Fatal(err)
			}
		}
	}
}

func unfencedAtomicBatches(x *scriptClient) {
	x.atomic("b1", "", "a", "b", "c")
	x.atomic("b2", "", "d", "b", "e")
	x.atomic("b3", "", "d", "d")
	x.atomic("b4", "", "d", "gap", "e", "f")
	x.atomic("b5", "", "d", "e")
	x.info()
}

// The first message of a batch gets an empty answer.
func openingOfABatch(x *scriptClient) {
	m := x.own("a", "")
	m.Header.Set("Nats-Batch-Id", "b1")
	m.Header.Set("Nats-Batch-Sequence", "1")
	x.answer(m)
}

// A foreign message follows each stored one: a cluster releases a fence only just after its ack.
func subjectFences(x *scriptClient) {
	x.send("s.other")
	x.answer(x.own("a", "0"))
	x.send("s.other")
	x.answer(x.own("b", "3"))
	x.answer(x.own("a", "0"))
	x.answer(x.own("a", "2"))
	x.atomic("b1", "0", "b", "c")
	x.atomic("b2", "2", "b", "c")
	x.send("s.other")
	x.get(`{"last_by_subj":"s.own.>"}`)
	x.ask("STREAM.PURGE.S", "", "success")
	x.answer(x.own("d", "5"))
	x.answer(x.own("d", "0"))
}

var atomicScripts = []script{
	{"atomic batches", limits{}, unfencedAtomicBatches},
	{"opening of an atomic batch", limits{}, openingOfABatch},
	{"subject fences", limits{}, subjectFences},
	{"atomic batch that would fill the stream", limits{messages: 2}, func(x *scriptClient) {
		x.atomic("b1", "0", "a", "b", "c")
		x.atomic("b2", "0", "a", "b")
	}},
}
