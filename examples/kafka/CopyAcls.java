// Copies all ACLs from one cluster to another. Each file has bootstrap.servers and the login of an administrator.
//
//   java -cp "$KAFKA_HOME/libs/*" CopyAcls.java kafka.properties hcube.properties
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.acl.AclBindingFilter;

public class CopyAcls {
    public static void main(String[] files) throws Exception {
        try (Admin source = connect(files[0]); Admin target = connect(files[1])) {
            var acls = source.describeAcls(AclBindingFilter.ANY).values().get();
            // Without a denial for one host, the other ACLs would allow more than before.
            var withHosts = acls.stream().filter(acl -> !acl.entry().host().equals("*")).toList();
            if (!withHosts.isEmpty()) {
                throw new IllegalStateException("nothing was copied; replace the hosts of these ACLs by *: " + withHosts);
            }
            target.createAcls(acls).all().get();
            System.out.println(acls.size() + " ACLs copied");
        }
    }

    static Admin connect(String file) throws Exception {
        var settings = new Properties();
        try (var reader = Files.newBufferedReader(Path.of(file))) {
            settings.load(reader);
        }
        return Admin.create(settings);
    }
}
