package lab

const (
	single = "CREATE TABLE lab.missing_%d (id BIGINT NOT NULL PRIMARY KEY)"
	ranges = "CREATE TABLE lab.parts_%d (id INT NOT NULL PRIMARY KEY) PARTITION BY RANGE (id) " +
		"(PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN (30))"
)

// tableFaults are tables, and what belongs to them, that one side has.
var tableFaults = []divergence{
	{"table-missing", "a table is dropped on the replica behind replication's back, then written on the primary",
		single, "DROP TABLE lab.missing_%d",
		"INSERT INTO lab.missing_%d VALUES (1)", "1146", "1146"},
	{"table-missing-alter", "the primary alters a table that the replica lacks",
		single, "DROP TABLE lab.missing_%d",
		"ALTER TABLE lab.missing_%d ADD COLUMN more INT", "1146", "1146"},
	{"table-missing-drop", "the primary drops a table that the replica lacks",
		single, "DROP TABLE lab.missing_%d", "", "1051", ""},
	{"table-exists", "the primary creates a table that the replica has",
		"", "CREATE TABLE lab.exists_%d (id INT NOT NULL PRIMARY KEY)", "", "1050", ""},
	{"table-exists-rename", "the primary renames a table to a name that the replica has",
		single, "CREATE TABLE lab.renamed_%d (id INT NOT NULL PRIMARY KEY)",
		"RENAME TABLE lab.missing_%d TO lab.renamed_%d", "1050", "1050"},
	{"parent-in-use", "the primary drops a table that a foreign key of the replica alone refers to",
		single, "CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))",
		"DROP TABLE lab.missing_%d", "3730", "1451"},
	{"parent-table-missing", "the primary creates a foreign key to a table that the replica lacks",
		single, "DROP TABLE lab.missing_%d",
		"CREATE TABLE lab.user_%d (id BIGINT NOT NULL PRIMARY KEY, FOREIGN KEY (id) REFERENCES lab.missing_%d (id))", "1824", "1005"},
	{"foreign-key-missing", "the primary drops a foreign key that the replica lacks",
		"CREATE TABLE lab.self_%d (id INT NOT NULL PRIMARY KEY, other INT, CONSTRAINT self_%d FOREIGN KEY (other) REFERENCES lab.self_%d (id))",
		"ALTER TABLE lab.self_%d DROP FOREIGN KEY self_%d", "", "1091", "1091"},
	{"index-exists", "the primary adds an index that the replica has",
		single, "ALTER TABLE lab.missing_%d ADD INDEX more (id)", "", "1061", "1061"},
	{"index-missing", "the primary drops an index that the replica lacks",
		"CREATE TABLE lab.indexed_%d (id INT NOT NULL PRIMARY KEY, number INT, KEY more (number))",
		"ALTER TABLE lab.indexed_%d DROP INDEX more", "", "1091", "1091"},
	{"primary-key-exists", "the primary adds a primary key to a table that has one on the replica",
		"CREATE TABLE lab.keyless_%d (id INT NOT NULL)",
		"ALTER TABLE lab.keyless_%d ADD PRIMARY KEY (id)", "", "1068", "1068"},
	{"partition-missing", "the primary drops a partition that the replica lacks",
		ranges, "ALTER TABLE lab.parts_%d DROP PARTITION p1", "", "1507", "1507"},
	{"partition-last", "the primary drops a partition that is the replica's last",
		ranges, "ALTER TABLE lab.parts_%d DROP PARTITION p1, p2",
		"ALTER TABLE lab.parts_%d DROP PARTITION p0", "1508", "1508"},
	{"partition-exists", "the primary adds a partition that the replica has",
		ranges, "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))",
		"ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (50))", "1517", "1517"},
	{"partition-order", "the primary adds a partition below the replica's last one",
		ranges, "ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p4 VALUES LESS THAN (50))",
		"ALTER TABLE lab.parts_%d ADD PARTITION (PARTITION p3 VALUES LESS THAN (40))", "1493", "1493"},
	{"partition-not", "the primary drops a partition of a table that has none on the replica",
		ranges, "ALTER TABLE lab.parts_%d REMOVE PARTITIONING",
		"ALTER TABLE lab.parts_%d DROP PARTITION p1", "1505", "1505"},
}
