package gossip

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func TestForeignClusterAndKeyRefused(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Options)
		hint   string
	}{
		"cluster":    {func(o *Options) { o.Cluster = "payments" }, "cluster.name"},
		"key":        {func(o *Options) { o.Keys = [][]byte{bytes.Repeat([]byte{9}, 32)} }, "cluster.gossip_key_file"},
		"plain text": {func(o *Options) { o.Keys = nil }, "cluster.gossip_key_file"},
	} {
		t.Run(name, func(t *testing.T) {
			var lines syncBuffer
			ours := testOptions("db1")
			ours.Logger = slog.New(slog.NewTextHandler(&lines, nil))
			a := startNode(t, ours)
			foreign := testOptions("db9")
			c.change(&foreign)
			foreign.Join = []string{gossipAddress(a)}
			b := startNode(t, foreign)
			eventually(t, "a hint in the log", func() bool { return strings.Contains(lines.String(), c.hint) })
			if aliveNames(a) != "db1" || aliveNames(b) != "db9" {
				t.Errorf("they joined: %q, %q", aliveNames(a), aliveNames(b))
			}
			if strings.Contains(lines.String(), string(testKey)) {
				t.Error("the key is in the log")
			}
		})
	}
}

// A port check closes its connection without a word, and so does an overloaded member whose deadline has passed.
func TestEmptyConnectionIsNotCalledAnotherCluster(t *testing.T) {
	var lines syncBuffer
	options := testOptions("db1")
	options.Logger = slog.New(slog.NewTextHandler(&lines, nil))
	_ = dialNode(t, "tcp", startNode(t, options)).Close()

	eventually(t, "a hint in the log", func() bool { return strings.Contains(lines.String(), "hint=") })
	if logged := lines.String(); !strings.Contains(logged, "port check") {
		t.Errorf("the log says:\n%s", logged)
	}
}

// During a rotation, two nodes may encrypt with different keys as long as each has both.
func TestSecondaryKeyIsAccepted(t *testing.T) {
	next := bytes.Repeat([]byte{8}, 32)
	o := testOptions("db1")
	o.Keys = [][]byte{testKey, next}
	a := startNode(t, o)
	o = testOptions("db2")
	o.Keys, o.Join = [][]byte{next, testKey}, []string{gossipAddress(a)}
	b := startNode(t, o)
	eventually(t, "both alive", func() bool { return aliveNames(a) == "db1 db2" && aliveNames(b) == "db1 db2" })
}

func TestParseKeys(t *testing.T) {
	keys, err := ParseKeys([]byte("# of 2026\n\n" + NewKey() + "AAAAAAAAAAAAAAAAAAAAAA==\n"))
	if err != nil || len(keys) != 2 || len(keys[0]) != 32 || len(keys[1]) != 16 {
		t.Errorf("keys %d, err %v", len(keys), err)
	}
	for _, bad := range []string{"", "# none\n", "c2VjcmV0\n", "not base64!\n"} {
		if _, err := ParseKeys([]byte(bad)); err == nil {
			t.Errorf("%q: accepted", bad)
		} else if s := strings.TrimSpace(bad); s != "" && strings.Contains(err.Error(), s) {
			t.Errorf("the error quotes the file: %v", err)
		}
	}
}
