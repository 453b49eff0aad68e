package human

import "testing"

func TestCommented(t *testing.T) {
	t.Parallel()
	for fix, want := range map[string]string{
		"relay setup":                     "relay setup  # caveat",
		"relay setup  # tested":           "relay setup  # tested; caveat",
		"relay setup --table 'a  # b'":    "relay setup --table 'a  # b'  # caveat",
		"relay setup\nnats stream edit A": "relay setup  # caveat\nnats stream edit A",
	} {
		if got := Commented(fix, "caveat"); got != want {
			t.Errorf("%q becomes %q, want %q", fix, got, want)
		}
	}
}
