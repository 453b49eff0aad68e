package manual

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// The checklist works through a leaf node, and from another account, with the changes that docs/nats.md names.
func TestProcedureRemoteJetStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, remote := range map[string]remoteJetStream{
		"across a leaf node": {domain: "hub", start: startLeafNode},
		"in another account": {domain: "shared", start: startImportingAccount},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, checklist{
				remote: remote,
				edit:   strings.NewReplacer(`"$JS.API`, `"$JS.`+remote.domain+".API").Replace,
				env:    []string{"RELAY_JS_DOMAIN=" + remote.domain},
			})
			p.judge(aftermath{})
			p.stopWriters()
			p.awaitAcks()
		})
	}
}

func startLeafNode(t *testing.T, users string) string {
	t.Helper()
	hub := &server.Options{
		JetStream: true, JetStreamDomain: "hub",
		LeafNode: server.LeafNodeOpts{Host: "127.0.0.1", Port: server.RANDOM_PORT},
	}
	sandbox.NATSServer(t, hub)
	leaf := parseNATSConfig(t, "authorization: {"+users+"}")
	uplink := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", hub.LeafNode.Port)}
	leaf.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: []*url.URL{uplink}}}
	return sandbox.NATSServer(t, leaf).Addr().String()
}

// startImportingAccount gives two accounts the exports and imports of the page.
func startImportingAccount(t *testing.T, users string) string {
	t.Helper()
	page := section(t, reference.ManualPage(t, "nats.md"), "Domains and API prefixes")
	lists := regexp.MustCompile(`(?ms)^(ex|im)ports: \[.*?^\]`).FindAllString(page, -1)
	if len(lists) != 2 {
		t.Fatalf("the page has %d lists of exports and imports, want 2", len(lists))
	}
	config := fmt.Sprintf(`jetstream {}
		accounts {
			owner {jetstream: enabled, %s}
			shop {%s, %s}
		}`, lists[0], lists[1], users)
	return sandbox.NATSServer(t, parseNATSConfig(t, config)).Addr().String()
}

func parseNATSConfig(t *testing.T, config string) *server.Options {
	t.Helper()
	var options server.Options
	if err := options.ProcessConfigString(config); err != nil {
		t.Fatal(err)
	}
	return &options
}
