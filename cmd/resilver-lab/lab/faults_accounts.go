package lab

const (
	account = "CREATE USER user_%d"
	granted = account + "; GRANT SELECT ON lab.* TO user_%d"
)

// accountFaults are accounts and rights that one side has.
var accountFaults = []divergence{
	{"user-exists", "the primary creates an account that the replica has",
		"", account, "", "1396", "1396"},
	{"user-missing", "the primary drops an account that the replica lacks",
		account, "DROP USER user_%d", "", "1396", "1396"},
	{"user-missing-alter", "the primary alters an account that the replica lacks",
		account, "DROP USER user_%d", "ALTER USER user_%d IDENTIFIED BY 'new'", "1396", "1396"},
	{"user-missing-grant", "the primary gives a right to an account that the replica lacks",
		account, "DROP USER user_%d", "GRANT SELECT ON lab.* TO user_%d", "1410", "1133"},
	{"grant-missing", "the primary takes a right on a database that the replica never gave",
		granted, "REVOKE SELECT ON lab.* FROM user_%d", "", "1141", "1141"},
	{"grant-missing-table", "the primary takes a right on a table that the replica never gave",
		account + "; GRANT SELECT ON lab.faults TO user_%d", "REVOKE SELECT ON lab.faults FROM user_%d", "", "1147", "1147"},
	{"grant-missing-all", "the primary takes all rights of an account that the replica lacks",
		granted, "DROP USER user_%d", "REVOKE ALL PRIVILEGES, GRANT OPTION FROM user_%d", "1269", "1269"},
	{"grant-missing-routine", "the primary takes a right on a procedure that the replica never gave",
		routine + "; " + account + "; GRANT EXECUTE ON PROCEDURE lab.routine_%d TO user_%d",
		"REVOKE EXECUTE ON PROCEDURE lab.routine_%d FROM user_%d", "", "1403", "1403"},
	{"role-exists", "the primary creates a role that the replica has",
		"", "CREATE ROLE role_%d", "", "1396", "1396"},
	{"role-missing", "the primary gives a role that the replica lacks",
		"CREATE ROLE role_%d; " + account, "DROP ROLE role_%d", "GRANT role_%d TO user_%d", "3523", "1959"},
}
