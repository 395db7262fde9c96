package journaltest

import (
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"testing"
)

// AssertRoundTrip checks that a stored format is still compatible. It decodes a file of the first
// release, in which every field is set, into target and encodes it again. Every value must survive,
// except those at the JSON paths listed in converted.
func AssertRoundTrip(t *testing.T, file string, target any, converted ...string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, target); err != nil {
		t.Fatal(err)
	}

	encoded, err := json.Marshal(target)
	if err != nil {
		t.Fatal(err)
	}

	var want, got any
	if err := json.Unmarshal(text, &want); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(encoded, &got); err != nil {
		t.Fatal(err)
	}
	assertContains(t, "", want, got, converted)
}

// assertContains checks recursively that got has every value of want.
func assertContains(t *testing.T, path string, want, got any, converted []string) {
	t.Helper()
	if slices.Contains(converted, path) {
		return
	}

	switch want := want.(type) {
	case map[string]any:
		children, _ := got.(map[string]any)
		for key, value := range want {
			assertContains(t, path+"."+key, value, children[key], converted)
		}
	case []any:
		children, _ := got.([]any)
		if len(children) != len(want) {
			t.Errorf("%s: %v, it was %v", path, got, want)
			return
		}
		for i, value := range want {
			assertContains(t, path, value, children[i], converted)
		}
	default:
		if !reflect.DeepEqual(want, got) {
			t.Errorf("%s: %v, it was %v", path, got, want)
		}
	}
}
