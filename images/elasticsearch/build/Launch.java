package org.elasticsearch.server.cli;

import java.nio.file.*;
import java.util.Map;
import org.elasticsearch.bootstrap.ServerArgs;
import org.elasticsearch.common.io.stream.OutputStreamStreamOutput;
import org.elasticsearch.common.settings.*;
import org.elasticsearch.node.InternalSettingsPreparer;

/** Writes the server's startup arguments. The standard launcher would keep using 100 MB. */
class Launch {
    public static void main(String[] none) throws Exception {
        Path run = Path.of("/run/db"), config = run.resolve("config");
        var home = "/opt/elasticsearch";
        var first = Settings.builder().put("path.home", home).build();
        var all = InternalSettingsPreparer.prepareEnvironment(first, Map.of(), config, () -> null);
        var facts = Map.of("es.path.home", home, "es.distribution.type", "zip");
        var options = SystemJvmOptions.systemJvmOptions(all.settings(), facts);
        Files.write(run.resolve("java.options"), options);
        try (var out = new OutputStreamStreamOutput(Files.newOutputStream(run.resolve("input")))) {
            var secrets = KeyStoreWrapper.create();
            new ServerArgs(false, false, null, secrets, all.settings(), config, run).writeTo(out);
        }
    }
}
