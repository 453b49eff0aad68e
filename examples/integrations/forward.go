package integrations

import (
	"context"
	"maps"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

// Forward publishes a message to another stream. Of NATS' own headers it keeps only the id, for deduplication: the others,
// like Nats-Expected-* and Nats-Batch-*, concern the first stream.
func Forward(ctx context.Context, js jetstream.JetStream, subject string, m inbox.Message) error {
	header := maps.Clone(m.Header)
	maps.DeleteFunc(header, func(name string, _ []string) bool { return strings.HasPrefix(name, "Nats-") && name != nats.MsgIdHdr })
	_, err := js.PublishMsg(ctx, &nats.Msg{Subject: subject, Header: header, Data: m.Data})
	return err
}
