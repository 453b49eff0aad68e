package slot

import (
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/sqlfix"
)

// Rights are what this role may do with the table.
type Rights struct {
	Owner   string `json:"owner"`   // of the table
	Schema  bool   `json:"schema"`  // USAGE on the table's schema
	Select  bool   `json:"select"`  // SELECT on the table
	Publish bool   `json:"publish"` // it may make the publication: owner of the table, with CREATE on the database

	RowSecurity bool `json:"row_security"` // policies apply to it

	// These are set only with RowSecurity.
	RowSecurityForced bool `json:"row_security_forced"` // policies apply to the table's owner, too
	OwnerIsAdmin      bool `json:"owner_is_admin"`      // the owner can act as a superuser, or manage other roles
}

// rightsOf is the document of [Rights] on a table t.
const rightsOf = `jsonb_build_object('owner', pg_get_userbyid(t.relowner), 'row_security', row_security_active(t.oid),
				'row_security_forced', row_security_active(t.oid) AND t.relforcerowsecurity,
				'owner_is_admin', row_security_active(t.oid) AND EXISTS (SELECT FROM pg_roles admin
					WHERE (admin.rolsuper OR admin.rolcreaterole) AND pg_has_role(t.relowner, admin.oid, 'MEMBER')),
				'schema', has_schema_privilege(t.relnamespace, 'USAGE'), 'select', has_table_privilege(t.oid, 'SELECT'),
				'publish', pg_has_role(t.relowner, 'USAGE') AND has_database_privilege(current_database(), 'CREATE'))`

// JudgeRole judges whether this role may stream. It is not a part of Findings, since an inspection needs no such right.
func (s State) JudgeRole() (l finding.List) {
	if s.CanReplicate {
		l.OK("role", "%s may replicate", s.Role)
	} else {
		l.Add(finding.Fail, "role", finding.RoleReplication, s.Provider.LetReplicate(s.Role),
			"%s may connect but not replicate; it needs no other right, and never superuser", s.Role)
	}
	return l
}

// JudgeRights judges what this role may do besides streaming. It is not a part of Findings, since a running relay needs
// none of that.
func (s State) JudgeRights(cfg Config) (l finding.List) {
	for cfg, s := range s.Each(cfg) {
		l = append(l, s.judgeRights(cfg)...)
	}
	return l
}

// judgeRights warns if the role may not read s.Table, or cannot create the missing publication for it.
func (s State) judgeRights(cfg Config) (l finding.List) {
	if s.Table == nil {
		return nil
	}
	r := s.Table.Rights
	if r.Schema && r.Select {
		l.OK("table_rights", "SELECT on %s", cfg.Table)
	} else {
		grant := sqlfix.GrantOnTable("SELECT", cfg.Table.Schema, cfg.Table.Name, s.Role)
		l.Add(finding.Warn, "table_rights", finding.TableNotReadable, grant,
			"%s may not read %s: streaming does not need that, verify, repair and doctor do", s.Role, cfg.Table)
	}
	if s.Publication == nil && !r.Publish {
		who := fmt.Sprintf("as a member of %q with CREATE on the database", r.Owner)
		l.Add(finding.Warn, "publication_rights", finding.RoleCannotPublish, sqlfix.Noted(s.publicationSQL(cfg), who),
			"%s cannot make the publication: that takes the table's owner, with CREATE on the database", s.Role)
	}
	return l
}

// publicationSQL returns the statement that makes the publication.
func (s State) publicationSQL(cfg Config) string {
	return "CREATE PUBLICATION " + pgx.Identifier{cfg.Publication}.Sanitize() + " FOR TABLE " + s.tablesSQL(cfg) +
		" WITH (publish = 'insert', publish_via_partition_root = true);"
}
