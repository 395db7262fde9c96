package quote

import (
	"fmt"
	"strings"
)

// AppArmor is all that lies below a directory, as a rule of AppArmor's names it:
// apparmor.d(5).
func AppArmor(dir string) string {
	if plainWord.MatchString(dir) {
		return dir + "/**"
	}
	var b strings.Builder
	shown := dir == Line(dir)
	for _, c := range []byte(dir) {
		switch {
		case c < ' ' || c == 0x7f || c > 0x7f && !shown:
			fmt.Fprintf(&b, `\%03o`, c)
		case strings.IndexByte(`"\*?[]{}^`, c) >= 0:
			b.WriteString(`\` + string(c))
		default:
			b.WriteByte(c)
		}
	}
	return `"` + b.String() + `/**"`
}
