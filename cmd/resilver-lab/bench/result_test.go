package bench

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// readPrintedFixture returns the text and the parsed results of a file that an earlier release wrote with -o json.
func readPrintedFixture(t *testing.T) ([]byte, []*Result) {
	t.Helper()
	text, err := os.ReadFile("testdata/printed.json")
	if err != nil {
		t.Fatal(err)
	}
	results, err := ParseResults(text)
	if err != nil {
		t.Fatal(err)
	}
	return text, results
}

// TestJSONOfEarlierReleaseRoundTrips checks that reading and printing the file preserves all of its fields.
func TestJSONOfEarlierReleaseRoundTrips(t *testing.T) {
	text, results := readPrintedFixture(t)
	again, err := json.MarshalIndent(results, "", "  ")
	if err != nil || string(again)+"\n" != string(text) {
		t.Errorf("%v\n%s", err, again)
	}
}

// TestStoredResultsRoundTrip checks that parsing restores every field that the stored format omits.
func TestStoredResultsRoundTrip(t *testing.T) {
	_, results := readPrintedFixture(t)

	// A record has no labels, so reading it yields the current wording, not the fixture's.
	old := results[0]
	current := rejoinFigures(old.options())
	for i, f := range old.Figures {
		old.Figures[i].Section = current.find(f.Name).Section
		old.Figures[i].Text = current.find(f.Name).Text
	}
	for i, g := range rejoinGoals(old.options()) {
		old.Verdicts[i].Goal = g.text
	}

	results = append(results, copyResult(lab.MySQL), copyResult(lab.MariaDB))
	text, err := EncodeForStorage(results)
	if err != nil {
		t.Fatal(err)
	}
	if read, err := ParseResults(text); err != nil || !reflect.DeepEqual(read, results) {
		t.Errorf("other results come back, %v, from\n%s", err, text)
	}
	if strings.Contains(string(text), "median") || strings.Contains(string(text), "verdicts") {
		t.Errorf("the record has what can be derived:\n%s", text)
	}
}

// TestUnknownFiguresAndPartsAreRejected covers stored results whose labels and units cannot be derived.
func TestUnknownFiguresAndPartsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		`[{"engine":"mysql","values":{"copy.plian":[1]}}]`: `no figure "copy.plian"`,
		`[{"part":"all","values":{}}]`:                     `unknown part "all"`,
	} {
		if _, err := ParseResults([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s is read: %v", text, err)
		}
	}
	if _, err := EncodeForStorage([]*Result{{Figures: []Figure{{Name: "a", Values: []float64{1}}}}}); err == nil {
		t.Error("a record was written that cannot be read")
	}
}
