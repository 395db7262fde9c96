// Package quotetest provides hard-to-escape strings for tests of code that prints or writes untrusted text. It
// imports no other package of this module.
package quotetest

// HostileStrings returns strings that are special to some shell, terminal, SQL client or file format.
func HostileStrings() []string {
	return []string{
		"", "db1", "/srv/my data/mysql", "it's", `back\slash`, `"quoted"`, "$HOME `id` $(id) %n %%", "a\nb\r\nc\td", "\x1b[2J\x1b]0;title\a",
		"\u0085next\u009b31m", "sep\u2028arated\u2029", "\u202eright to left", "not \xff\xfe UTF-8", "-rf", "#x", "~root", "ä ö 日本 \U0001f4a9", "a -> b", "*?[a]{b,c}!",
		"'; DROP TABLE t; --", "*/ x /*! y", "v\nCREATE DATABASE injected;#", "\u00a0", "\ufeff", "x;y&z|w>v", "\\012",
	}
}
