package mysqld

import (
	"slices"
	"testing"
)

func TestReadOnlyAtStart(t *testing.T) {
	for name, c := range map[string]struct {
		files, args []string
		persisted   map[string]string
		want        []string
	}{
		"nothing":                  {nil, []string{"--port=1"}, nil, nil},
		"a file":                   {[]string{"--read_only=ON"}, []string{"--defaults-file=/none"}, nil, []string{"an option file"}},
		"a file, and opened again": {[]string{"--read_only=ON"}, nil, map[string]string{"read_only": "OFF"}, nil},
		"the command line":         {nil, []string{"--super-read-only"}, nil, []string{"mysqld's command line"}},
		"persisted":                {nil, nil, map[string]string{"super_read_only": "ON"}, []string{"mysqld-auto.cnf (SET PERSIST)"}},
	} {
		if got := readOnlyAtStart(c.files, c.args, c.persisted); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
