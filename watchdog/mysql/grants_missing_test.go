package mysql

import (
	"slices"
	"testing"
)

func TestGrantStatementsToAdd(t *testing.T) {
	want := []grant{{"RELOAD, PROCESS", "*.*"}, {"SELECT", "mysql.*"}, {"UPDATE", "mysql.event"}}
	const who = "'r'@'localhost'"
	all := []string{"GRANT RELOAD, PROCESS ON *.* TO `r`@`localhost`", "GRANT SELECT ON `mysql`.* TO `r`@`localhost`", "GRANT UPDATE ON `mysql`.`event` TO `r`@`localhost`"}
	for name, c := range map[string]struct{ lines, want []string }{
		"all":            {all, nil},
		"root":           {[]string{"GRANT ALL PRIVILEGES ON *.* TO `r`@`localhost` IDENTIFIED VIA unix_socket WITH GRANT OPTION"}, nil},
		"on the schema":  {append([]string{"GRANT SELECT, UPDATE ON `mysql`.* TO `r`@`localhost`"}, all[0]), nil},
		"everywhere":     {[]string{"GRANT SELECT, RELOAD, PROCESS, UPDATE ON *.* TO `r`@`localhost`"}, nil},
		"none":           {[]string{"GRANT USAGE ON *.* TO `r`@`localhost`"}, []string{"GRANT RELOAD, PROCESS ON *.* TO " + who, "GRANT SELECT ON mysql.* TO " + who, "GRANT UPDATE ON mysql.event TO " + who}},
		"one":            {append([]string{"GRANT RELOAD ON *.* TO `r`@`localhost`"}, all[1:]...), []string{"GRANT PROCESS ON *.* TO " + who}},
		"another schema": {append([]string{"GRANT SELECT ON `mysqlx`.* TO `r`@`localhost`"}, all[0], all[2]), []string{"GRANT SELECT ON mysql.* TO " + who}},
		"revoked":        {append([]string{"REVOKE SELECT ON `mysql`.* FROM `r`@`localhost`"}, all...), []string{"GRANT SELECT ON `mysql`.* TO " + who}},
	} {
		if got := grantStatementsToAdd(want, c.lines, who); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
