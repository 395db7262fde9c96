package preflight

import "testing"

func TestMemoryShortageIsReportedOnlyUnderALimit(t *testing.T) {
	const need = 400 << 20
	for _, c := range []struct {
		left, limit int64
		refuses     bool
	}{{0, 0, false}, {need, 1 << 30, false}, {need - 1, 1 << 30, true}, {0, need, true}} {
		if got := describeMemoryShortage(c.left, c.limit, need); (got != "") != c.refuses {
			t.Errorf("%d of %d left: %q", c.left, c.limit, got)
		}
	}
}
