package quote

import (
	"fmt"
	"strings"
)

// AppArmor returns the path pattern of an AppArmor rule for everything below dir; see apparmor.d(5).
func AppArmor(dir string) string {
	if plainWord.MatchString(dir) {
		return dir + "/**"
	}

	var b strings.Builder
	printable := dir == Line(dir)
	for _, c := range []byte(dir) {
		switch {
		case c < ' ' || c == 0x7f || c > 0x7f && !printable:
			fmt.Fprintf(&b, `\%03o`, c)
		case strings.IndexByte(`"\*?[]{}^`, c) >= 0:
			b.WriteString(`\` + string(c))
		default:
			b.WriteByte(c)
		}
	}
	return `"` + b.String() + `/**"`
}
