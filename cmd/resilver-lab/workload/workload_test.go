package workload

import (
	"slices"
	"testing"
)

func TestDifferencesNameMissingChangedAndExtraParts(t *testing.T) {
	got := Contents{"same": "1", "changed": "2", "extra": "3"}.Differences(Contents{"same": "1", "changed": "1", "missing": "4"})
	if want := []string{`changed is "2", want "1"`, "extra is extra", "missing is missing"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSummaryOfRowsIgnoresOnlyTheirOrder(t *testing.T) {
	summary := summarizeRows([][]string{{"a", "b"}, {"c", null}})
	if reordered := summarizeRows([][]string{{"c", null}, {"a", "b"}}); reordered != summary {
		t.Errorf("%s differs from %s", reordered, summary)
	}
	for _, other := range [][][]string{{{"ab", ""}, {"c", null}}, {{"a", "b"}, {"c", ""}}, {{"a", "b"}}} {
		if summarizeRows(other) == summary {
			t.Errorf("%q has the same summary", other)
		}
	}
}
