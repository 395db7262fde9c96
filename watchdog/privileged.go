package watchdog

import (
	"slices"
	"strings"
)

const viaRole = " via role "

// PrivilegedAccount is an entry of Duties.Privileged. Both names are quoted for SQL; role is empty
// if the account holds the privilege directly.
func PrivilegedAccount(account, role string) string {
	if role == "" {
		return account
	}
	return account + viaRole + role
}

// RevokeReadOnlyBypass returns the statements after which read_only applies to new sessions of
// these entries of Duties.Privileged.
func RevokeReadOnlyBypass(accounts []string) string {
	var statements []string
	for _, grantee := range accounts {
		if _, role, has := strings.Cut(grantee, viaRole); has {
			grantee = role
		}
		statements = append(statements, "REVOKE READ_ONLY ADMIN ON *.* FROM "+grantee+";")
	}
	slices.Sort(statements)
	return strings.Join(slices.Compact(statements), " ")
}
