package journaltest

import (
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"testing"
)

// AssertRoundTrip checks that target's type can still read and write a stored format without losing a value. file must
// be JSON as the first release wrote it, with every field set. The file is decoded into target and encoded again. The
// test fails if any value has changed, except at the JSON paths listed in converted.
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

// assertContains fails the test unless every value in want, at any depth, is also in got. Both are decoded JSON. path
// is their position in the document, such as ".a.b". Values at skipPaths are not compared.
func assertContains(t *testing.T, path string, want, got any, skipPaths []string) {
	t.Helper()
	if slices.Contains(skipPaths, path) {
		return
	}

	switch want := want.(type) {
	case map[string]any:
		children, _ := got.(map[string]any)
		for key, value := range want {
			assertContains(t, path+"."+key, value, children[key], skipPaths)
		}
	case []any:
		children, _ := got.([]any)
		if len(children) != len(want) {
			t.Errorf("%s: %v, it was %v", path, got, want)
			return
		}
		for i, value := range want {
			assertContains(t, path, value, children[i], skipPaths)
		}
	default:
		if !reflect.DeepEqual(want, got) {
			t.Errorf("%s: %v, it was %v", path, got, want)
		}
	}
}
