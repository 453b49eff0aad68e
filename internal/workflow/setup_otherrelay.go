package workflow

import (
	"fmt"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// warnOfOtherRelay warns if the stream for a new slot holds the events of another relay, as when a second service is
// set up with the defaults. That is no error, because the other relay may be this one's predecessor. newest is the
// result of newestOwn, and system the cluster's identifier.
func (p Pipeline) warnOfOtherRelay(s stream.State, newest *stream.Message, system string) {
	if !byOtherRelay(newest, outbox.Origin{Slot: p.Slot.Slot, System: system}) {
		return
	}
	if sharesInPeace(s, p.Fence, p.Subject.String(), newest.Subject) {
		return
	}
	p.Log.Warn("the stream holds the events of another relay", "code", finding.StreamForeign,
		"reason", fmt.Sprintf("message %d of stream %s is from slot %s", newest.Sequence, s.Name, newest.Origin),
		"fix", "unless this relay replaces that one, give it a stream and subjects of its own before it starts: "+
			"run the same command with --change-setup --stream NAME --subject 'PREFIX.{topic}'")
}

// byOtherRelay reports whether a message, which may be nil, is from a relay of another slot or another cluster. If the
// role may not read its own cluster's identifier, only the slot's name is evidence.
func byOtherRelay(m *stream.Message, own outbox.Origin) bool {
	switch {
	case m == nil || !m.FromRelay():
		return false
	case own.System == "":
		return !m.Of(own.Slot)
	}
	return !m.From(own)
}

// sharesInPeace reports whether a relay with this fence and template is undisturbed by messages on another relay's
// subject: that subject is not among its own, and its fence is not around the whole stream.
func sharesInPeace(s stream.State, fence stream.Fence, template, otherSubject string) bool {
	own, _ := stream.Pattern(template) // "" if it begins with a column: then only the fence decides
	return !stream.Covered([]string{own}, otherSubject) && s.Fence(fence, template) != stream.FenceStream
}
