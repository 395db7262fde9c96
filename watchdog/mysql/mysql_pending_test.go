package mysql

import "testing"

func TestOwnedByKeepsTheServersOwnGTIDs(t *testing.T) {
	const own, other = "3e11fa47-71ca-11e1-9e33-c80aa9429562", "aaaaaaaa-71ca-11e1-9e33-c80aa9429562"
	for owned, want := range map[string]string{
		"":                                   "",
		other + ":4#9":                       "",
		own + ":8#42:7#41":                   own + ":8:7",
		other + ":4#9,\n" + own + ":7#41":    own + ":7",
		own + ":7#41,\n" + own + ":tag:1#42": own + ":7," + own + ":tag:1",
	} {
		if got := ownedBy(own, owned); got != want {
			t.Errorf("gtid_owned %q gives %q, want %q", owned, got, want)
		}
	}
}
