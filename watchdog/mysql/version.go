package mysql

import (
	"fmt"
	"strconv"
	"strings"

	"resilver/watchdog/series"
)

// The flavours, as state.Observation names them.
const (
	flavorMySQL   = "mysql"
	flavorMariaDB = "mariadb"
)

// version is what a server says it is.
type version struct {
	flavor string
	text   string // as the server writes it
	number int    // 9.7.4 is 90704
	dialect
}

// dialectOf selects the dialect by flavour. A newer version than any known is spoken to
// like the newest known: see watchdog.Proven.
func dialectOf(flavor string, number int) dialect {
	if flavor == flavorMariaDB {
		return mariaDB{number}
	}
	return mySQL{number}
}

// parseVersion reads VERSION() and @@version_comment.
func parseVersion(text, comment string) (version, error) {
	v := version{flavor: flavorMySQL, text: text}
	if strings.Contains(strings.ToLower(text+" "+comment), flavorMariaDB) {
		v.flavor = flavorMariaDB
	}
	number, _, _ := strings.Cut(text, "-")
	number, _, _ = strings.Cut(number, "+")
	parts := strings.Split(number, ".")
	if len(parts) != 3 {
		return v, fmt.Errorf("read version %q: %w", text, ErrVersion)
	}
	for _, p := range parts {
		n, err := strconv.Atoi(p)
		if err != nil || n < 0 || n > 99 {
			return v, fmt.Errorf("read version %q: %w", text, ErrVersion)
		}
		v.number = v.number*100 + n
	}
	if why := series.UnsupportedReason(v.flavor, v.number); why != "" {
		return v, fmt.Errorf("%w: %s: %s", ErrVersion, text, why)
	}
	v.dialect = dialectOf(v.flavor, v.number)
	return v, nil
}
