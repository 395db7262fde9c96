package config

import (
	"strings"
	"testing"
)

func TestOversizedConfigurationIsRefused(t *testing.T) {
	nested := func(key string, depth int) string {
		return strings.Repeat("{"+key+": ", depth) + "1" + strings.Repeat("}", depth)
	}
	cases := map[string]struct{ text, want string }{
		"nested long keys": {nested(strings.Repeat("k", 100), 9000), "more than 16 levels deep"},
		"one level more":   {nested("k", maxDepth+1), "more than 16 levels deep"},
		"nested lists":     {"a: " + strings.Repeat("[", 100) + strings.Repeat("]", 100), "more than 16 levels deep"},
		"many values":      {"cluster.join: [" + strings.Repeat("1,", maxNodes) + "]", "more than 5000 keys and values"},
		"long key":         {strings.Repeat("k", maxKeyLength+1) + ": 1", "longer than 256 bytes"},
		"large file":       {strings.Repeat("#", maxFileBytes+1), "more than 1048576 bytes"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			_, sidecar := Load(strings.NewReader(c.text), "f.yaml")
			_, proxy := LoadProxySQL(strings.NewReader(c.text), "f.yaml")

			for _, err := range []error{sidecar, proxy} {
				if err == nil || !strings.Contains(err.Error(), c.want) || len(err.Error()) > 200 {
					t.Errorf("got %.300v, want one line with %q", err, c.want)
				}
			}
		})
	}

	if _, problems := load(t, nested("k", maxDepth)); strings.Contains(problems.Error(), "levels deep") {
		t.Errorf("the limit itself is refused: %v", problems)
	}
}

func TestInvisibleCharacterReportsAreBounded(t *testing.T) {
	valid := minimal + "x: [" + strings.Repeat("a\u200b,", 1000) + "]"
	syntaxError := "[\n" + strings.Repeat("a\u200b,\n", 1000)

	for _, text := range []string{valid, syntaxError} {
		if _, problems := load(t, text); len(problems) == 0 || len(problems) > maxInvisible+1 {
			t.Errorf("got %d problems", len(problems))
		}
	}
}
