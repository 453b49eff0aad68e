package harness

import (
	"encoding/json"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
)

// StreamBackup is what nats stream backup writes. The tests send that program's requests.
type StreamBackup struct {
	request server.JSApiStreamRestoreRequest
	chunks  [][]byte
}

// BackUpStream copies a stream with its consumers.
func BackUpStream(t testing.TB, nc *nats.Conn, stream string) (backup StreamBackup) {
	t.Helper()
	api := backupAPI{t, nc}
	chunks, err := nc.SubscribeSync(nats.NewInbox())
	api.must(err)
	var snapshot server.JSApiStreamSnapshotResponse
	request := server.JSApiStreamSnapshotRequest{DeliverSubject: chunks.Subject}
	api.call("$JS.API.STREAM.SNAPSHOT."+stream, api.encode(request), &snapshot)
	backup.request = server.JSApiStreamRestoreRequest{Config: *snapshot.Config, State: *snapshot.State}
	for {
		chunk, err := chunks.NextMsg(sandbox.Stretch(Limit))
		api.must(err)
		if len(chunk.Data) == 0 {
			return backup
		}
		backup.chunks = append(backup.chunks, chunk.Data)
		if chunk.Reply != "" {
			api.must(chunk.Respond(nil))
		}
	}
}

// Restore creates the stream on a server that lacks it.
func (b StreamBackup) Restore(t testing.TB, nc *nats.Conn) {
	t.Helper()
	api := backupAPI{t, nc}
	var restore server.JSApiStreamRestoreResponse
	api.call("$JS.API.STREAM.RESTORE."+b.request.Config.Name, api.encode(b.request), &restore)
	for _, chunk := range b.chunks {
		api.send(restore.DeliverSubject, chunk)
	}
	api.call(restore.DeliverSubject, nil, &server.JSApiStreamCreateResponse{})
}

// backupAPI sends requests, and ends the test at an error.
type backupAPI struct {
	t  testing.TB
	nc *nats.Conn
}

func (a backupAPI) call(subject string, body []byte, response interface{ ToError() error }) {
	a.t.Helper()
	a.must(json.Unmarshal(a.send(subject, body), response))
	a.must(response.ToError())
}

func (a backupAPI) send(subject string, body []byte) []byte {
	a.t.Helper()
	response, err := a.nc.Request(subject, body, sandbox.Stretch(Limit))
	a.must(err)
	return response.Data
}

func (a backupAPI) encode(request any) []byte {
	a.t.Helper()
	body, err := json.Marshal(request)
	a.must(err)
	return body
}

func (a backupAPI) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}
