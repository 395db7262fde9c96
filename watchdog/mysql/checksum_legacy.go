package mysql

import "resilver/config/quote"

// expression is what a column adds to the sum without a name, by which sidecars of the
// release before compare. The other is column.parts.
func expression(name, kind string) string {
	c := quote.Identifier(name)
	switch kind {
	case "float":
		c = "CAST(" + c + " AS DOUBLE)"
	case "enum", "set", "bit": // with + 0 a SET of more than 53 would be rounded
		c = "CAST(" + c + " AS UNSIGNED)"
	case "char", "varchar":
		c = "CAST(" + c + " AS BINARY)"
	case "tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "double", "date", "datetime", "timestamp", "time", "year", "binary", "varbinary":
	case "tinyblob", "blob", "mediumblob", "longblob", "tinytext", "text", "mediumtext", "longtext", "json":
		c = "SHA2(" + c + ", 256)"
	default: // geometries, vectors, and MariaDB's own types
		c = "SHA2(CAST(" + c + " AS BINARY), 256)"
	}
	return "IF(" + quote.Identifier(name) + " IS NULL, 'n', CONCAT(LENGTH(" + c + "), ':', " + c + "))"
}
