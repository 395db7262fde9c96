package doctor

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
)

func TestWebhookOnlyOnSomeNodes(t *testing.T) {
	for name, c := range map[string]struct {
		own  bool
		peer *bool
		want string // empty: no finding
	}{
		"nowhere":            {false, new(false), ""},
		"everywhere":         {true, new(true), ""},
		"an older peer":      {true, nil, ""},
		"a peer lacks it":    {true, new(false), "no webhook on db2"},
		"this node lacks it": {false, new(true), "no webhook on db1"},
	} {
		var f Findings
		peer := Peer{Node: "db2", Response: &model.PeerCheck{HasWebhook: c.peer}}
		f.checkWebhookCoverage(Facts{Node: "db1", HasWebhook: c.own, Peers: []Peer{peer}})

		if (len(f) > 0) != (c.want != "") || len(f) > 0 && !strings.Contains(f[0].Text, c.want) {
			t.Errorf("%s: %+v", name, f)
		}
	}
}

func TestLimitsThatChangeWithThePrimary(t *testing.T) {
	var f Findings
	f.compareSettings(map[string]map[string]string{
		"db1": {"max_connections": "300", "wait_timeout": "600"},
		"db2": {"max_connections": "300", "wait_timeout": "600"},
		"db4": {"max_connections": "151"}, // an older release reports fewer variables
	})

	if len(f) != 2 || f[0].Text != "max_connections differs: 151 on db4; 300 on db1 and db2" {
		t.Errorf("%+v", f)
	}
}
