package mysql

import (
	"slices"
	"strings"
	"testing"
)

func TestPluginInstallsMatchLoadedFamily(t *testing.T) {
	for _, c := range []struct {
		loaded   string
		oldNames bool
		want     string
	}{
		{want: "source replica"},
		{oldNames: true, want: "master slave"},
		{loaded: "slave", want: "master"},
		{loaded: "master", want: "slave"},
		{loaded: "replica", oldNames: true, want: "source"},
		{loaded: "master slave"},
	} {
		variables := semiSyncVariables{}
		for side := range strings.FieldsSeq(c.loaded) {
			name := "rpl_semi_sync_" + side + "_enabled"
			variables[modernName(name)] = Setting{Name: name, Value: "OFF"}
		}

		var got, want []string
		for _, install := range variables.pluginInstalls(c.oldNames) {
			got = append(got, install.text)
		}
		for side := range strings.FieldsSeq(c.want) {
			want = append(want, "INSTALL PLUGIN rpl_semi_sync_"+side+" SONAME 'semisync_"+side+".so'")
		}
		if !slices.Equal(got, want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
