package preflight

import (
	"strings"
	"testing"

	"resilver/watchdog/policy"
)

func TestServerIDFollowsOptionPrecedence(t *testing.T) {
	for _, c := range []struct {
		files, args, persisted string
		id                     uint32
		by                     policy.OptionSource // empty: not known
	}{
		{"", "", "", 1, policy.ByOptionFiles},
		{"--server-id=7 --server_id=1", "", "", 1, policy.ByOptionFiles},
		{"--server-id=0", "", "", 0, policy.ByOptionFiles},
		{"--server-id=7", "--server-id 4294967295", "", 4294967295, policy.ByCommandLine},
		{"--server-id=7", "--server-id=8", "9", 9, policy.ByPersisted},
		{"--server-id=7 --persisted-globals-load=OFF", "", "9", 7, policy.ByOptionFiles},
		{"--server-id=seven", "", "", 0, ""},
	} {
		got, err := resolveServerID(strings.Fields(c.files), strings.Fields(c.args), c.persisted)
		if got.ID != c.id || got.Source != c.by || (err != nil) != (c.by == "") {
			t.Errorf("%+v: %+v, %v", c, got, err)
		}
	}
}
