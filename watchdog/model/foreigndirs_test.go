package model

import (
	"slices"
	"testing"
)

func TestReplicasNeedNotHaveThePrimarysForeignDirs(t *testing.T) {
	schemas := map[SchemaObject]string{{Kind: "schema", Schema: "backups"}: "", {Kind: "schema", Schema: "shop"}: ""}
	primary := SchemaSnapshot{Hashes: schemas, ForeignDirs: []string{"backups"}}
	replica := SchemaSnapshot{ForeignDirs: []string{"shop"}}
	if got := primary.Missing(replica); !slices.Equal(got, []string{"schema shop is missing"}) {
		t.Errorf("got %q", got)
	}
}
