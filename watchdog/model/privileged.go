package model

import (
	"slices"
	"strings"
)

// RevokeReadOnlyBypass returns the statements after which read_only applies to new sessions of the
// grantees in PrimarySettings.Grantees.
func RevokeReadOnlyBypass(grantees []string) string {
	var statements []string
	for _, grantee := range slices.Compact(slices.Sorted(slices.Values(grantees))) {
		statements = append(statements, "REVOKE READ_ONLY ADMIN ON *.* FROM "+grantee+";")
	}
	if len(statements) == 0 { // an earlier release names none
		return "REVOKE READ_ONLY ADMIN ON *.* FROM ACCOUNT;"
	}
	return strings.Join(statements, " ")
}
