package journaltest

import (
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"testing"
)

// AssertRoundTrip reads a file of the first release, in which every field is set, into
// what reads it now, and wants each of its values back from there, but for those
// at the paths that are translated.
func AssertRoundTrip(t *testing.T, released string, into any, translated ...string) {
	t.Helper()
	text, err := os.ReadFile(released)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		t.Fatal(err)
	}
	again, err := json.Marshal(into)
	if err != nil {
		t.Fatal(err)
	}
	var was, is any
	if err := json.Unmarshal(text, &was); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(again, &is); err != nil {
		t.Fatal(err)
	}
	assertContains(t, "", was, is, translated)
}

func assertContains(t *testing.T, at string, was, is any, translated []string) {
	t.Helper()
	if slices.Contains(translated, at) {
		return
	}
	switch was := was.(type) {
	case map[string]any:
		now, _ := is.(map[string]any)
		for key, value := range was {
			assertContains(t, at+"."+key, value, now[key], translated)
		}
	case []any:
		now, _ := is.([]any)
		if len(now) != len(was) {
			t.Errorf("%s: %v, it was %v", at, is, was)
			return
		}
		for i, value := range was {
			assertContains(t, at, value, now[i], translated)
		}
	default:
		if !reflect.DeepEqual(was, is) {
			t.Errorf("%s: %v, it was %v", at, is, was)
		}
	}
}
