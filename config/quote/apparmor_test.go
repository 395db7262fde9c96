package quote

import (
	"testing"

	"resilver/config/quote/quotetest"
)

func TestAppArmor(t *testing.T) {
	for dir, want := range map[string]string{
		"/data/mysql": "/data/mysql/**", "/srv/my data": `"/srv/my data/**"`, `/"*?[a]{b,c}^\`: `"/\"\*\?\[a\]\{b,c\}\^\\/**"`, "/ä": `"/ä/**"`, "/a\nb": `"/a\012b/**"`,
	} {
		if got := AppArmor(dir); got != want {
			t.Errorf("%q: got %s, want %s", dir, got, want)
		}
	}
	for _, text := range quotetest.HostileStrings() {
		if rule := AppArmor("/srv/" + text); rule != Line(rule) {
			t.Errorf("%q went out as %q", text, rule)
		}
	}
}
