package dburl

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/typed"
)

var sslModes = []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

// canonical maps the folded names of parameters to the name that libpq or the server has for them, the first of each
// list.
var canonical = func() map[string]string {
	all := map[string]string{}
	for _, names := range []string{
		"host server datasource", "hostaddr", "port", "dbname database db initialcatalog", "user username userid uid", "password pwd psw",
		"passfile", "service", "servicefile", "connect_timeout", "options", "application_name", "timezone", "search_path currentschema",
		"sslmode", "sslcert sslcertificate", "sslkey", "sslpassword", "sslrootcert rootcertificate sslca", "sslcertmode", "sslsni",
		"sslnegotiation", "ssl_min_protocol_version", "ssl_max_protocol_version", "channel_binding", "require_auth", "krbspn",
		"krbsrvname kerberosservicename kerberosservername", "target_session_attrs",
	} {
		list := strings.Fields(names)
		for _, name := range list {
			all[fold(name)] = list[0]
		}
	}
	return all
}()

// clientOnly matches the folded names of parameters that tune another client or its pool. None can be set for a
// session.
var clientOnly = regexp.MustCompile(`^(` + strings.Join(strings.Fields(`
	[a-z]*pool[a-z]* pgbouncer supa connection[a-z]+ connmaxage connhealthchecks maxoverflow (min|max|initial)size
	max(idle)?(connection)?(life)?time (min|max)(open|idle)?conn(ection)?s reapingfrequency p?reconnect queue(target|interval)
	singlethreaded sqlloglevel logwarnduration
	(socket|login|command|internalcommand|cancellation|checkout|idle|query)?timeout
	keepalive[a-z]* tcpkeepalive(time|interval)? tcpnodelay [a-z]*buffersize
	loadbalancehosts hostrecheckseconds targetservertype targetsessionattributes
	fallbackapplicationname sslcompression sslkeylogfile gsslib gssdelegation uselibpqcompat trustservercertificate
	(assumemin)?serverversion servercompatibilitymode charset encoding clientencoding characterencoding useunicode
	prepare[a-z]* (max)?autoprepare[a-z]* statementcache(size|mode) statementlimit prefersimpleprotocol preferquerymode
	binaryparameters disablepreparedbinaryresult rewritebatchedinserts stringtype asyncfallback advisorylocks
	include[a-z]+ persistsecurityinfo logparameters enlist multiplexing noresetonclose loadtablecomposites arraynullabilitymode
	xmigrations[a-z]+ xmultistatement[a-z]*`), "|") + `)$`)

// protective matches parameters that can make a connection safer, and so must not be dropped in silence.
var protective = regexp.MustCompile(`^(ssl(crl|identity|factory|hostnameverifier|passwordcallback)|gssenc|requirepeer|oauth|` +
	`checkcertificaterevocation|integratedsecurity|socketfactory|authenticationplugin)[a-z]*$`)

var separators = strings.NewReplacer(" ", "", "_", "", "-", "")

func fold(name string) string { return strings.ToLower(separators.Replace(name)) }

// translate rewrites s.params from their dialect for libpq. A parameter that libpq knows gets its name there, and the
// TLS options of other drivers become an sslmode. One that only tunes another client is dropped, and one that asks for
// a protection that pgx lacks is an error. Any other stays as a server setting, except that JDBC drops it and Npgsql
// refuses it.
func (s *source) translate() error {
	given := s.params
	impliedMode := "" // the sslmode that ssl or requiressl stands for, unless one is given
	verify := false   // Prisma's sslaccept asks for a valid certificate
	s.params = nil
	for i, p := range given {
		on, notBool := typed.Bool(p.value)
		off := notBool == nil && !on
		switch key := fold(p.key); {
		case canonical[key] != "":
			s.add(canonical[key], p.value)
		case key == "schema": // Prisma's is one case-sensitive name
			if p.value != "public" && p.value != "" { // a pooler would refuse even the default
				s.add("search_path", pgx.Identifier{p.value}.Sanitize())
			}
		case key == "sslaccept":
			verify = fold(p.value) != "acceptinvalidcerts"
		case key == "ssl", key == "requiressl":
			switch {
			case off:
			case s.dialect == jdbc:
				impliedMode = "verify-full"
			case p == param{"ssl", "true"}: // libpq's alias overrides an sslmode before it
				s.add("sslmode", "require")
			case on:
				impliedMode = "require"
			default:
				impliedMode = p.value
			}
		case protective.MatchString(key):
			demandsProtection := !off && !slices.Contains([]string{"", "disable", "allow", "prefer"}, fold(p.value))
			if demandsProtection {
				return fmt.Errorf("parameter %s is not supported: remove it, and secure the connection with sslmode and sslrootcert", p.key)
			}
		case clientOnly.MatchString(key), s.dialect == jdbc: // JDBC sends no parameter of its URL to the server
		// An unknown keyword after a password may be the rest of that password, so the error must not show it.
		case s.dialect == npgsql && i > 0 && strings.HasSuffix(canonical[fold(given[i-1].key)], "password"):
			return fmt.Errorf("the Npgsql keyword after %s is unknown: remove it, or quote a password that contains a semicolon", given[i-1].key)
		case s.dialect == npgsql:
			return fmt.Errorf("the Npgsql keyword %q is unknown: correct or remove it", p.key)
		default:
			s.add(p.key, p.value)
		}
	}
	switch mode, explicit := s.get("sslmode"); {
	case verify && mode != "disable":
		s.add("sslmode", "verify-full")
	case impliedMode != "" && !explicit:
		s.add("sslmode", impliedMode)
	}
	if s.dialect == npgsql {
		s.splitPorts()
	}
	return nil
}

// add appends a parameter. If its value is one of a fixed set, such as an sslmode, it gets libpq's spelling.
func (s *source) add(key, value string) {
	switch key {
	case "sslmode":
		if i := slices.IndexFunc(sslModes, func(mode string) bool { return fold(mode) == fold(value) }); i >= 0 {
			value = sslModes[i]
		} else if fold(value) == "noverify" { // node-postgres
			value = "require"
		}
	case "channel_binding", "sslcertmode", "target_session_attrs":
		value = strings.ToLower(value)
	}
	s.params = append(s.params, param{key, value})
}

// splitPorts turns Npgsql's Host=a:5433,b into libpq's two lists.
func (s *source) splitPorts() {
	hosts := strings.Split(s.take("host"), ",")
	fallback := cmp.Or(s.take("port"), "5432")
	ports := make([]string, len(hosts))
	for i, address := range hosts {
		hosts[i] = strings.TrimSpace(address)
		ports[i] = fallback
		if host, port, err := net.SplitHostPort(hosts[i]); err == nil {
			hosts[i] = host
			ports[i] = port
		}
	}
	s.add("host", strings.Join(hosts, ","))
	s.add("port", strings.Join(ports, ","))
}
