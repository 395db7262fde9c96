package doctor

import (
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func TestVirtualIP(t *testing.T) {
	const address = "192.0.2.100"
	with := func(value string) Peer { return Peer{Node: "db2", Response: &model.PeerCheck{VirtualIP: &value}} }
	arbiter := Peer{Node: "arb", Arbiter: true, Response: &model.PeerCheck{}}

	for name, c := range map[string]struct {
		own     string
		peer    Peer
		verdict model.Verdict
		want    string // empty: no finding
	}{
		"unused":              {own: "", peer: with("")},
		"same":                {address, with(address), model.Pass, "on db1 and db2"},
		"peer is unreachable": {address, Peer{Node: "db2"}, model.Pass, "on db1"},
		"different":           {address, with("192.0.2.101"), admin.Warn, "db2 has 192.0.2.101"},
		"peer lacks it":       {address, with(""), admin.Warn, "db2 has none"},
		"this node lacks it":  {"", with(address), admin.Warn, "db1 has none"},
	} {
		t.Run(name, func(t *testing.T) {
			var f Findings
			f.checkVirtualIP(map[string]string{"db1": c.own}, []Peer{c.peer, arbiter})

			if c.want == "" && len(f) == 0 {
				return
			}
			if len(f) != 1 || f[0].Verdict != c.verdict || !strings.Contains(f[0].Text+f[0].Hint, c.want) {
				t.Errorf("got %+v", f)
			}
		})
	}
}
