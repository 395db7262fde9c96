package mysql

import "testing"

func TestSeparateUUIDs(t *testing.T) {
	const first, second = "65f1f08a-03af-11f2-a799-8a0e383a627b:7#41:8#42", "12345678-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1#9"

	for _, separator := range []string{"", ",", ",\n"} {
		if got := separateUUIDs(first + separator + second); got != first+","+second {
			t.Errorf("with %q: %s", separator, got)
		}
	}
}
