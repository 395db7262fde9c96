//go:build proof

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"resilver/cmd/resilver-lab/lab"
)

// columnType is a column type with a generator of random literals.
type columnType struct {
	definition string
	value      func(r *rand.Rand) string
}

// Random texts consist of letters that some collations treat as equal, and of characters that need quoting.
var (
	western = strings.Split("a|A|b|B|ä|Ä|ß|é|ÿ|z|0|9|'|\\|;|%| |\n|\t|-", "|")
	world   = append(slices.Clone(western), "😀", "ı", "İ", "e\u0301", "ж", "漢", "\u200b", "\x00", "ſ")
)

func randomText(letters []string, most int) func(*rand.Rand) string {
	return func(r *rand.Rand) string {
		var b strings.Builder
		for range r.IntN(most + 1) {
			b.WriteString(letters[r.IntN(len(letters))])
		}
		return fmt.Sprintf("_utf8mb4 X'%X'", b.String())
	}
}

func randomBytes(least, most int) func(*rand.Rand) string {
	return func(r *rand.Rand) string {
		b := make([]byte, least+r.IntN(most-least+1))
		for i := range b {
			b[i] = byte(r.IntN(256))
		}
		return fmt.Sprintf("X'%X'", b)
	}
}

// numberBetween generates mostly numbers in the range, and sometimes one of the other values.
func numberBetween(low, high int, others ...string) func(*rand.Rand) string {
	return func(r *rand.Rand) string {
		if len(others) > 0 && r.IntN(12) == 0 {
			return others[r.IntN(len(others))]
		}
		return fmt.Sprint(low + r.IntN(high-low+1))
	}
}

func oneOf(all ...string) func(*rand.Rand) string {
	return func(r *rand.Rand) string { return all[r.IntN(len(all))] }
}

func randomTimestamp(form string) func(*rand.Rand) string {
	return func(r *rand.Rand) string {
		return fmt.Sprintf(form, 1971+r.IntN(60), 1+r.IntN(12), 1+r.IntN(28), r.IntN(24), r.IntN(60), r.IntN(60), r.IntN(1e6))
	}
}

func randomDate(r *rand.Rand) string {
	return fmt.Sprintf("'%04d-%02d-%02d'", 1000+r.IntN(9000), 1+r.IntN(12), 1+r.IntN(28))
}

func randomTime(r *rand.Rand) string {
	return fmt.Sprintf("'%s%d:%02d:%02d.%03d'", []string{"", "-"}[r.IntN(2)], r.IntN(838), r.IntN(60), r.IntN(60), r.IntN(1000))
}

// keyTypes returns the column types for primary keys.
func keyTypes(engine string) []columnType {
	at := randomTimestamp("'%04d-%02d-%02d %02d:%02d:%02d.%06d'")
	out := []columnType{
		{"INT", numberBetween(-3000, 3000, "-2147483648", "2147483647")},
		{"SMALLINT UNSIGNED", numberBetween(0, 65535)},
		{"BIGINT", numberBetween(-9000, 9000, "-9223372036854775808", "9223372036854775807")},
		{"BIGINT UNSIGNED", numberBetween(0, 9000, "18446744073709551615", "9223372036854775808")},
		{"DECIMAL(30,5)", func(r *rand.Rand) string { return fmt.Sprintf("%d.%05d", r.IntN(600)-300, r.IntN(100000)) }},
		{"VARCHAR(12) CHARACTER SET latin1", randomText(western, 8)},
		{"VARCHAR(12) CHARACTER SET latin1 COLLATE latin1_german2_ci", randomText(western, 8)},
		{"VARCHAR(12) CHARACTER SET latin1 COLLATE latin1_bin", randomText(western, 8)},
		{"CHAR(12) CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci", randomText(world, 8)},
		{"VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci", randomText(world, 8)},
		{"VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin", randomText(world, 8)},
		{"VARCHAR(20) CHARACTER SET utf16 COLLATE utf16_unicode_ci", randomText(world, 8)},
		{"CHAR(20) CHARACTER SET utf16", randomText(world, 8)},
		{"VARBINARY(12)", randomBytes(0, 12)},
		{"BINARY(6)", randomBytes(1, 6)},
		{"DATE", randomDate},
		{"DATETIME(6)", at},
		{"TIMESTAMP(3)", at},
		{"TIME(3)", randomTime},
		{"ENUM('z, it''s'," + enumMembers(60) + ")", numberBetween(1, 61)},
		{"SET('a','b','c','D','e','f','g','h','i')", numberBetween(0, 511)},
		{"BIT(20)", numberBetween(0, 9000)},
		{"FLOAT", func(r *rand.Rand) string { return fmt.Sprint(float32(r.NormFloat64() * 1000)) }},
		{"DOUBLE", func(r *rand.Rand) string { return fmt.Sprint(r.NormFloat64() * 1e10) }},
	}
	if engine == lab.MySQL {
		return append(out, columnType{"VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_ai_ci", randomText(world, 8)},
			columnType{"VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_as_cs", randomText(world, 8)})
	}
	return append(out, columnType{"VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_520_nopad_ci", randomText(world, 8)},
		columnType{"VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_nopad_bin", randomText(world, 8)},
		columnType{"UUID", func(r *rand.Rand) string {
			return fmt.Sprintf("'%08x-%04x-%x%03x-%04x-%012x'", r.Uint32(), r.IntN(1<<16), r.IntN(16), r.IntN(1<<12), r.IntN(1<<16), r.Uint64N(1<<48))
		}},
		columnType{"INET4", func(r *rand.Rand) string { return fmt.Sprintf("'192.0.%d.%d'", r.IntN(256), r.IntN(256)) }},
		columnType{"INET6", func(r *rand.Rand) string {
			return fmt.Sprintf("'%s%x'", []string{"::", "2001:db8::", "::ffff:192.0.2.", "fe80:0:1::"}[r.IntN(4)], r.IntN(100)%10)
		}})
}

// valueTypes returns the types for the other columns.
func valueTypes(engine string) []columnType {
	out := append(keyTypes(engine), []columnType{
		{"TINYINT", numberBetween(-128, 127)},
		{"INT(9) ZEROFILL", numberBetween(0, 99999)},
		{"FLOAT", oneOf("0.1", "-0e0", "3.4028234e38", "1e-45", "16777217", "1.17549435e-38")},
		{"DOUBLE", oneOf("0.1", "-0e0", "1.7976931348623157e308", "5e-324", "-1e-300", "1e15", "1e16", "123456789012345678")},
		{"BIT(9)", numberBetween(0, 511)},
		{"BIT(64)", oneOf("0", "1", "18446744073709551615", "18446744073709551614", "9223372036854775809")},
		{"ENUM('','a','B','ä','it''s')", numberBetween(0, 5)},
		{"SET('a','b','c','D')", numberBetween(0, 15)},
		{"SET(" + enumMembers(64) + ")", oneOf("0", "1", "3", "9223372036854775809", "9223372036854775808", "9007199254740993", "18446744073709551615")},
		{"YEAR", numberBetween(1901, 2155, "0")},
		{"DATETIME", oneOf("'0000-00-00'", "'2024-00-10'", "'2024-02-29 23:59:59'", "'9999-12-31 23:59:59'")},
		{"TEXT CHARACTER SET latin1", randomText(western, 300)},
		{"LONGTEXT CHARACTER SET utf8mb4", randomText(world, 2000)},
		{"TEXT CHARACTER SET utf16", randomText(world, 60)},
		{"VARCHAR(30) CHARACTER SET cp1251", randomText([]string{"ж", "Я", "a", "'", "\\"}, 20)},
		{"VARCHAR(30) CHARACTER SET sjis", randomText([]string{"表", "ソ", "a", "'", "ｱ"}, 20)},
		{"BLOB", randomBytes(0, 500)},
		{"GEOMETRY", oneOf("ST_GeomFromText('POINT(1 2.5)')", "ST_GeomFromText('LINESTRING(0 0,1 1,2 0.1)', 4326)", "ST_GeomFromText('GEOMETRYCOLLECTION EMPTY')")},
		{"JSON", oneOf(`'{"b": [1, 2.50, null], "a": "é\\n"}'`, `'[]'`, `'"x"'`, `'{"n": 1e3, "m": 18446744073709551615, "k": -0.0}'`, "JSON_OBJECT('t', 1.5, 'u', 'ж')")},
	}...)
	if engine == lab.MySQL {
		dated := oneOf("JSON_OBJECT('at', TIMESTAMP'2024-02-29 01:02:03')", "JSON_ARRAY(CAST('1.10' AS DECIMAL(9,2)))", "JSON_ARRAY(X'00FF')")
		return append(out, columnType{"JSON", func(r *rand.Rand) string {
			if r.IntN(500) == 0 { // such a row is not repaired
				return dated(r)
			}
			return fmt.Sprintf("JSON_ARRAY(%d, 'ä')", r.IntN(1000))
		}})
	}
	return append(out, columnType{"UUID", oneOf("'123e4567-e89b-12d3-a456-426655440000'", "'00000000-0000-0000-0000-000000000000'", "'ffffffff-ffff-ffff-ffff-ffffffffffff'")},
		columnType{"INET6", oneOf("'::1'", "'2001:db8::ff00:42:8329'", "'::ffff:192.0.2.1'")})
}

func enumMembers(n int) string {
	out := make([]string, 0, n)
	for i := range n {
		out = append(out, fmt.Sprintf("'m%d'", i))
	}
	return strings.Join(out, ",")
}
