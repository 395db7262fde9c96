package rebuild

import "testing"

func TestMariaDBMarkerExceedsEveryUsedSequenceNumber(t *testing.T) {
	for _, c := range []struct {
		name string
		used []string
		want string
	}{
		{"one domain", []string{"0-1-40", "0-1-50,0-3-45"}, "0-2-2000000000"},
		{"close to a multiple of the gap", []string{"0-1-999999999"}, "0-2-2000000000"},
		{"after an earlier restore", []string{"0-1-40", "0-3-2000000007"}, "0-2-4000000000"},
		{"other domains", []string{"5-9-7", ""}, "0-2-2000000000,5-2-2000000000"},
	} {
		if got, err := mariaDBMarker(0, 2, c.used); err != nil || got != c.want {
			t.Errorf("%s: got %s, %v; want %s", c.name, got, err, c.want)
		}
	}
}
