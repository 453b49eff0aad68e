package stream

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

func TestCredentialsAsEditorsSaveThem(t *testing.T) {
	t.Parallel()
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	seed, _ := pair.Seed()
	public, _ := pair.PublicKey()
	url := sandbox.NATSServer(t, &server.Options{
		Users: []*server.User{{Username: "u", Password: "s3cr3t"}}, Nkeys: []*server.NkeyUser{{Nkey: public}},
	}).ClientURL()
	file := filepath.Join(t.TempDir(), "saved")
	password := ConnConfig{URL: url, User: "u", PasswordFile: file}
	for text, cfg := range map[string]ConnConfig{
		"s3cr3t\r\n \r\n":                     password,
		"  " + string(seed) + " \r\n":         {URL: url, Nkey: file},
		`{"user": "u", "password": "s3cr3t"}`: {URL: url, Context: file},
	} {
		for _, saved := range []string{"\ufeff" + text, "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"} {
			writeFile(t, file, saved)
			dial(t, cfg)
		}
	}
	for _, c := range []struct {
		cfg         ConnConfig
		text, cause string
	}{
		{password, "s3cr3t \n", "white space"},
		{password, `"s3cr3t"`, "in quotes"},
		{ConnConfig{URL: url, Creds: file}, "replace me", "no nkey seed"},
		{ConnConfig{URL: url, Creds: file}, string(seed), "no user JWT"},
	} {
		writeFile(t, file, c.text)
		_, err := Dial(sandbox.Patient(t), c.cfg)
		if fix := finding.Fix(err); !strings.Contains(fix, file) || !strings.Contains(err.Error()+fix, c.cause) || strings.Contains(fix, "s3cr3t") {
			t.Errorf("%v, %q; want %q", err, fix, c.cause)
		}
	}

	writeFile(t, file, "\ufeff---BEGIN JWT--- \r\n a.b.c \r\n---END JWT--- \r\n\r\n---BEGIN SEED--- \r\n"+string(seed)+" \r\n---END SEED---")
	var o nats.Options
	if option, err := (ConnConfig{Creds: file}).keyOption(); err != nil || option(&o) != nil {
		t.Fatal(err)
	}
	jwt, _ := o.UserJWT()
	signature, _ := o.SignatureCB([]byte("nonce"))
	if err := pair.Verify([]byte("nonce"), signature); err != nil || jwt != "a.b.c" {
		t.Errorf("JWT %q, %v", jwt, err)
	}
}
