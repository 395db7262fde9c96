package state

import (
	"bufio"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"testing"
)

// recordedFault is what a real server showed after `resilver-lab break` injected a fault.
type recordedFault struct {
	Fault, Engine, Version, Locale string
	Receiver, Applier              ThreadStatus
}

func recordedFaults(t *testing.T) []recordedFault {
	t.Helper()
	f, err := os.Open("testdata/observed.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var out []recordedFault
	for s := bufio.NewScanner(f); s.Scan(); {
		var r recordedFault
		if err := json.Unmarshal(s.Bytes(), &r); err != nil {
			t.Fatalf("%s: %v", s.Text(), err)
		}
		out = append(out, r)
	}
	return out
}

func (r recordedFault) observation() Observation {
	return Observation{Reachable: true, Flavor: r.Engine, Version: r.Version, ReadOnly: true, Executed: "u:1-10",
		Sources: []SourceStatus{{Host: "10.0.0.1", Port: 3306, AutoPosition: true, Receiver: r.Receiver, Applier: r.Applier}}}
}

// expectedDiagnosis is the diagnosis of a fault after one probe. It is keyed by the fault's name, and also by the
// engine if the engines differ.
type expectedDiagnosis struct {
	Reason ID     `json:"reason"`
	Cure   Remedy `json:"cure"`
}

func expectedOf(t *testing.T) map[string]expectedDiagnosis {
	t.Helper()
	text, err := os.ReadFile("testdata/faults.json")
	if err != nil {
		t.Fatal(err)
	}
	var out map[string]expectedDiagnosis
	if err := json.Unmarshal(text, &out); err != nil {
		t.Fatal(err)
	}
	return out
}

// TestRecordedFaults checks the reason and first remedy for the recordings of each fault, in several languages.
func TestRecordedFaults(t *testing.T) {
	all, met := expectedOf(t), map[string]bool{}
	for _, r := range recordedFaults(t) {
		name := r.Fault + " " + r.Engine
		if _, ok := all[name]; !ok {
			name = r.Fault
		}
		met[name] = true
		d, _ := diagnose(Memory{}, r.observation(), PrimaryFacts{}, clock(0), Limits{})
		if got := (expectedDiagnosis{d.Reason, d.State.Escalation.Remedy}); got != all[name] {
			t.Errorf("%s, %s %s, %s: %+v, want %+v: %s", r.Fault, r.Engine, r.Version, r.Locale, got, all[name], d.Detail)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !met[name] {
			t.Errorf("%s was never recorded", name)
		}
	}
}

// TestRecordedErrorsAreMarkedAsObserved keeps the manual from listing a reproduced error as untested.
func TestRecordedErrorsAreMarkedAsObserved(t *testing.T) {
	for _, r := range recordedFaults(t) {
		for at, thread := range map[threadKind]ThreadStatus{receiver: r.Receiver, applier: r.Applier} {
			if row := lookupError(r.Engine, at, thread.Errno, thread.Message); thread.Message != "" && (row == nil || !row.reproduced) {
				t.Errorf("%s: %d at the %s of %s is not said to be observed: %s", r.Fault, thread.Errno, at, r.Engine, thread.Message)
			}
		}
	}
}
