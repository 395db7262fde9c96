package mysqld

import (
	"slices"
	"strings"
	"testing"

	"resilver/healing/node/sandbox"
)

func TestReadOnlyAtStart(t *testing.T) {
	for name, c := range map[string]struct {
		files, args []string
		persisted   []string
		want        []string
	}{
		"nothing":                           {nil, []string{"--port=1"}, nil, nil},
		"a file":                            {[]string{"--read_only=ON"}, []string{"--defaults-file=/none"}, nil, []string{"an option file"}},
		"a file, overridden by SET PERSIST": {[]string{"--read_only=ON"}, nil, []string{"--read_only=OFF"}, nil},
		"the command line":                  {nil, []string{"--super-read-only"}, nil, []string{"mysqld's command line"}},
		"persisted":                         {nil, nil, []string{"--super_read_only=ON"}, []string{"mysqld-auto.cnf (SET PERSIST)"}},
	} {
		if got := (StartOptions{c.files, c.args, c.persisted}).Origins(sandbox.SetsReadOnly); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestEnablesSemiSync(t *testing.T) {
	for options, want := range map[string]bool{
		"--rpl_semi_sync_replica_enabled=ON":                                    true,
		"--loose-rpl-semi-sync-slave-enabled":                                   true,
		"--loose_rpl_semi_sync_master_enabled=1":                                true,
		"--enable-rpl-semi-sync-source-enabled":                                 true,
		"--rpl_semi_sync_source_enabled=1 --skip-rpl-semi-sync-source-enabled":  false,
		"--rpl_semi_sync_slave_enabled=off":                                     false,
		"--plugin_load_add=semisync_source.so --rpl_semi_sync_source_timeout=1": false,
	} {
		if got := enablesSemiSync(strings.Fields(options)); got != want {
			t.Errorf("%s: %t", options, got)
		}
	}
}
