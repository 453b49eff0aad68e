package stream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

// Errors of a request to JetStream. They are wrapped in an error with the server's text.
var (
	ErrStreamMissing     = errors.New("the stream does not exist")
	ErrNoJetStream       = errors.New("JetStream is not enabled here")
	ErrNoPermission      = errors.New("this user may not ask JetStream that")
	ErrStreamUnavailable = errors.New("the stream has no leader at the moment")
)

const (
	apiTimeout = 7 * time.Second // for a request with all its repetitions
	askEvery   = time.Second     // after so long without an answer a request that only reads is repeated
)

// PermissionFix is the fix for a user who may not use a subject.
const PermissionFix = "allow that subject to this user: docs/security.md lists what each command needs"

// FullDiskFix is part of the advice wherever JetStream does not answer. A server whose disk has filled can stay that
// way.
const FullDiskFix = "if a NATS server's log says that its disk was full, free space and restart that server"

// errNoAnswer marks a request that has failed without a response.
var errNoAnswer = errors.New("no answer")

// explain adds code and fix to an error of a request.
func explain(err error) error {
	e := &finding.Error{Code: finding.StreamUnknown, Err: err}
	switch {
	case errors.Is(err, ErrStreamMissing):
		e.Code = finding.StreamMissing
		e.Fix = "create it (relay setup, with the settings that relay status prints), or check --stream and the account\n" +
			human.LostStream
	case offForAccount(err):
		e.Code = finding.JetStreamOff
		e.Fix = "enable it for this user's account (jetstream: enabled in its block of the configuration, or JetStream limits in its JWT)\n" +
			"the system account cannot have JetStream; if another account has the stream, check the login and --js-api-prefix"
	case errors.Is(err, ErrNoJetStream):
		e.Code = finding.JetStreamOff
		e.Fix = "enable it (nats-server -js, or jetstream {} in its configuration), " +
			"also for this user's account (jetstream: enabled; the system account cannot have it), " +
			"or check --js-domain and --js-api-prefix\n" + FullDiskFix
	case errors.Is(err, ErrNoPermission):
		e.Code = finding.NATSPermission
		e.Fix = PermissionFix
	case errors.Is(err, ErrStreamUnavailable):
		e.Code = finding.StreamNoLeader
		e.Fix = "wait for the cluster, then look at: nats stream info\n" + FullDiskFix
	case errors.Is(err, errNoAnswer):
		e.Fix = "check that a majority of the NATS servers runs, and read their logs\n" + FullDiskFix
	}
	return e
}

const errCodeOffForAccount = 10039

// offForAccount reports whether a server has answered that the user's account has no JetStream.
func offForAccount(err error) bool {
	refusal, ok := errors.AsType[*APIError](err)
	return ok && refusal.ErrCode == errCodeOffForAccount
}

// APIError is JetStream's refusal of a request.
type APIError struct {
	Code        int    `json:"code"`
	ErrCode     int    `json:"err_code"`
	Description string `json:"description"`
}

func (e *APIError) Error() string { return fmt.Sprintf("%s (%d)", e.Description, e.ErrCode) }

// Is makes errors.Is find the sentinel error of this package that the refusal means.
func (e *APIError) Is(target error) bool {
	switch e.ErrCode {
	case 10059: // stream not found
		return target == ErrStreamMissing
	case errCodeOffForAccount, 10076: // JetStream is not enabled for the account, or on the server
		return target == ErrNoJetStream
	case 10008, 10009, 10118, 10194: // JetStream is unavailable or has no leader, or the stream is offline
		return target == ErrStreamUnavailable
	}
	return false
}

// apiRequest sends a request to the JetStream API and decodes the answer into out, a pointer to a struct.
func apiRequest(ctx context.Context, nc *nats.Conn, domain, subject string, request, out any) error {
	prefix := apiPrefix(domain)
	var body []byte
	if request != nil {
		var err error
		if body, err = json.Marshal(request); err != nil {
			return err
		}
	}
	var answer *nats.Msg
	var err error
	if q, ofMessage := request.(query); ofMessage && !q.once { // many run at once
		answer, err = askShared(ctx, nc, prefix+subject, body)
	} else {
		answer, err = ask(ctx, nc, prefix+subject, body, onlyReads(subject))
	}
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return fmt.Errorf("%w: nothing answers %s", ErrNoJetStream, prefix+subject)
	case errors.Is(err, ErrNoPermission):
		return err
	case err != nil:
		return fmt.Errorf("%w to %s: %w", errNoAnswer, prefix+subject, err)
	}
	var refusal struct {
		Error *APIError `json:"error"`
	}
	if err := json.Unmarshal(answer.Data, &refusal); err != nil {
		return fmt.Errorf("answer to %s: %w", prefix+subject, err)
	}
	if refusal.Error != nil {
		return refusal.Error
	}
	if err := json.Unmarshal(answer.Data, out); err != nil {
		return fmt.Errorf("answer to %s: %w", prefix+subject, err)
	}
	return nil
}

func onlyReads(subject string) bool {
	return subject == "INFO" || strings.HasPrefix(subject, "STREAM.INFO.") || strings.HasPrefix(subject, "CONSUMER.LIST.")
}
