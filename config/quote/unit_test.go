package quote

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"resilver/config/quote/quotetest"
	"resilver/watchdog/sys/testtier"
)

// TestUnit checks that systemd reads back every path that is not rejected.
func TestUnit(t *testing.T) {
	testtier.Integration(t)
	paths := []string{`/a\`, "/a ", "/bell\a", "/a;b", "/ ; /", "/${HOME}", "/$$", "/%h", "/\\x20", "/noncharacter\ufffe", "/del\x7f"}
	for _, text := range quotetest.HostileStrings() {
		paths = append(paths, "/srv/"+text+"/mysql", "/"+text)
	}
	for i, path := range paths {
		paths[i] = filepath.Clean(path)
	}
	unit, want := "[Unit]\n", map[string][]string{}
	add := func(key, text, value string) { unit, want[key] = unit+key+"="+text+"\n", append(want[key], value) }
	for _, path := range paths {
		text, err := UnitPath(path)
		if refused := strings.ContainsAny(path, "\r\n\ufffe") || !utf8.ValidString(path); (err != nil) != refused {
			t.Errorf("%q in a list: %v", path, err)
		}
		if err == nil {
			add("RequiresMountsFor", text, path)
		}
		if text, err := UnitLine(path); err == nil {
			add("ConditionPathExists", text, path)
		}
	}
	unit += "[Service]\nType=oneshot\nExecStart=/bin/true\n"
	for _, path := range paths {
		if text, err := UnitPath(path); err == nil {
			add("ReadWritePaths", text, path)
		}
		if text, err := UnitProgram(path + "/resilver"); err == nil {
			add("ExecCondition", "+"+text+" "+UnitArgument(path)+" next", path+"/resilver\n"+path+"\nnext")
		} else {
			add("ExecCondition", "+/bin/true "+UnitArgument(path)+" next", "/bin/true\n"+path+"\nnext")
		}
	}
	want["ReadWritePaths"] = []string{strings.Join(want["ReadWritePaths"], " ")} // it shows them in a line
	got := quotetest.ParseUnit(t, unit)
	for key, values := range want {
		for _, value := range values {
			if !slices.Contains(got[key], value) {
				t.Errorf("%s: systemd has not read %q, but %q", key, value, got[key])
			}
		}
	}
}
