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
		if got := ownedGTIDsOf(own, owned); got != want {
			t.Errorf("gtid_owned %q gives %q, want %q", owned, got, want)
		}
	}
}

func TestSeparateUUIDs(t *testing.T) {
	const first, second = "65f1f08a-03af-11f2-a799-8a0e383a627b:7#41:8#42", "12345678-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1#9"

	for _, separator := range []string{"", ",", ",\n"} {
		if got := separateUUIDs(first + separator + second); got != first+","+second {
			t.Errorf("with %q: %s", separator, got)
		}
	}
}
