package mysql

import (
	"strings"

	"resilver/config/secret"
	"resilver/watchdog/sys/safefile"
)

// ClientOptions are the login options in the [client] group of an option file. A missing option is empty.
type ClientOptions struct {
	User     string
	Password secret.Secret
	Socket   string
}

// ReadClientOptions reads the user, password and socket from the [client] group of an option file. It parses the file
// as the mysql client does, except that it does not follow !include.
func ReadClientOptions(path string) (ClientOptions, error) {
	text, err := safefile.ReadConfigFile(path)
	if err != nil {
		return ClientOptions{}, err
	}

	var options ClientOptions
	inClient := false
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(withoutOptionComment(line))
		if group, ok := strings.CutPrefix(line, "["); ok {
			group, _, _ = strings.Cut(group, "]")
			inClient = strings.EqualFold(strings.TrimSpace(group), "client")
		}
		name, value, ok := strings.Cut(line, "=")
		if !inClient || !ok {
			continue
		}

		switch strings.TrimSpace(name) {
		case "user":
			options.User = unquoteOptionValue(value)
		case "password":
			options.Password = secret.New(unquoteOptionValue(value))
		case "socket":
			options.Socket = unquoteOptionValue(value)
		}
	}
	return options, nil
}

// withoutOptionComment cuts a line at the first # outside quotes.
func withoutOptionComment(line string) string {
	var openQuote byte
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case openQuote == 0 && c == '#':
			return line[:i]
		case openQuote == 0 && (c == '\'' || c == '"'):
			openQuote = c
		case openQuote != 0 && c == '\\':
			i++
		case c == openQuote:
			openQuote = 0
		}
	}
	return line
}

var optionEscapes = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\'`, `'`, `\n`, "\n", `\t`, "\t", `\r`, "\r", `\b`, "\b", `\s`, " ")

// unquoteOptionValue removes the quotes around a value and resolves its escape sequences.
func unquoteOptionValue(text string) string {
	text = strings.TrimSpace(text)
	if last := len(text) - 1; last > 0 && (text[0] == '\'' || text[0] == '"') && text[last] == text[0] {
		text = text[1:last]
	}
	return optionEscapes.Replace(text)
}
