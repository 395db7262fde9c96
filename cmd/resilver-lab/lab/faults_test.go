package lab

import (
	"strings"
	"testing"
)

func TestFaultsHaveUniqueNamesAndSummaries(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range Faults() {
		if seen[f.Name] || f.Summary == "" || strings.Contains(f.Name, " ") || f.inject == nil {
			t.Errorf("fault %q: known already, or without a summary", f.Name)
		}
		seen[f.Name] = true
		if f.OnlyEngine != "" {
			if _, err := engineNamed(f.OnlyEngine); err != nil {
				t.Errorf("fault %s: %v", f.Name, err)
			}
		}
	}
	if len(seen) < 50 {
		t.Errorf("%d faults", len(seen))
	}
}

func TestAFaultOfTheOtherEngineIsRefused(t *testing.T) {
	c := &Cluster{engine: mariadbEngine()}
	err := c.InjectFault(t.Context(), &Node{Description: Description{Name: "db2"}}, "tablespace-missing")
	if err == nil || !strings.Contains(err.Error(), "is not available on MariaDB") {
		t.Errorf("it says %v", err)
	}
}

func TestFirstGTIDReturnsTheStartOfASet(t *testing.T) {
	for set, want := range map[string]string{
		"a-b:5":             "a-b:5",
		"a-b:5-7:9":         "a-b:5",
		"a-b:5:9,\nc-d:1-2": "a-b:5",
	} {
		if got := firstGTID(set); got != want {
			t.Errorf("first of %q: %q, want %q", set, got, want)
		}
	}
}
