package state

import "testing"

func TestCommonGTIDs(t *testing.T) {
	for _, c := range [][3]string{
		{"a:1-5:9,b:3", "a:4-20", "a:4-5,a:9-9"},
		{"a:1-5", "a:6-7,a:tag:1-5", ""},
		{"0-2-500,0-3-7", "0-2-100,1-3-7", "0-2-100"},
	} {
		if got := CommonGTIDs(c[0], c[1]); got != c[2] {
			t.Errorf("%q and %q: got %q", c[0], c[1], got)
		}
	}
}

// A failover discarded 0-1-105, and server 1 was promoted again later.
func TestWrittenSinceOmitsAnEarlierTerm(t *testing.T) {
	for set, want := range map[string]string{"0-1-105": "", "0-1-201,0-3-300": "0-1-201", "1-1-1": "1-1-1"} {
		if got := WrittenSince(set, "server-id:1", "0-1-100,0-2-200"); got != want {
			t.Errorf("%q: got %q", set, got)
		}
	}
}
