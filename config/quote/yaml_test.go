package quote

import (
	"testing"

	"go.yaml.in/yaml/v4"

	"resilver/config/quote/quotetest"
)

func TestYAML(t *testing.T) {
	for _, text := range append([]string{
		"null", "On", "y", "~", "007", "1e3", "0x10", "12:30", "1.5", "2026-12-20", ".inf", "10.0.0.11:7373", "fd00::11", "[fd00::11]:7373", "db1.example.net:7373",
		"a: b", "a #b", "- a", "&a", "*a", "!a", "|", ">", "@a", "%a", "a,b", "{a}", "a ", "\x00\x7f", "mysqld@1.service", `dev-disk\x2da.service`, "/run/my sql.sock",
	}, quotetest.HostileStrings()...) {
		var got struct {
			Value string   `yaml:"value"`
			List  []string `yaml:"list"`
			Any   any      `yaml:"any"`
		}
		doc := "value: " + YAML(text) + " # said\nlist: [a, " + YAML(text) + ", b]\nany: {a: " + YAML(text) + "}\n"
		err := yaml.Unmarshal([]byte(doc), &got)
		if in, _ := got.Any.(map[string]any); err != nil || got.Value != text || len(got.List) != 3 || got.List[1] != text || in["a"] != any(text) {
			t.Errorf("%q came back as %q, %v\n%s", text, got, err, doc)
		}
	}
	for _, text := range []string{"db1", "10.0.0.11:7373", "/run/mysqld/mysqld.sock", "mysql.service"} {
		if YAML(text) != text {
			t.Errorf("%s needs no quotes", text)
		}
	}
}
