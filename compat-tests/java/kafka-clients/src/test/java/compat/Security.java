package compat;

import java.util.HashMap;
import java.util.Map;

/** TLS and SASL settings from the variables that security/clients/README.md lists. Without them there are none. */
final class Security {
    private static final String PACKAGE = "org.apache.kafka.common.security.";

    private Security() {}

    static Map<String, Object> settings() {
        Map<String, Object> config = new HashMap<>();
        String authority = System.getenv("COMPAT_TLS_CA");
        if (authority == null) {
            return config;
        }
        config.put("security.protocol", "SSL");
        config.put("ssl.truststore.type", "PEM");
        config.put("ssl.truststore.location", authority);
        String keystore = System.getenv("COMPAT_TLS_KEYSTORE");
        if (keystore != null) {
            config.put("ssl.keystore.type", "PEM");
            config.put("ssl.keystore.location", keystore);
        }
        String mechanism = System.getenv("COMPAT_SASL_MECHANISM");
        if (mechanism != null) {
            addLogin(config, mechanism);
        }
        return config;
    }

    private static void addLogin(Map<String, Object> config, String mechanism) {
        String user = System.getenv("COMPAT_SASL_USER");
        String password = System.getenv("COMPAT_SASL_PASSWORD");
        config.put("security.protocol", "SASL_SSL");
        config.put("sasl.mechanism", mechanism);
        if (!mechanism.equals("OAUTHBEARER")) {
            config.put("sasl.jaas.config", PACKAGE
                    + "scram.ScramLoginModule required username=\"%s\" password=\"%s\";".formatted(user, password));
            return;
        }
        String url = System.getenv("COMPAT_TOKEN_URL");
        // Since 4.0, the client calls only the URLs that this property lists.
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
        config.put("sasl.oauthbearer.token.endpoint.url", url);
        config.put("sasl.oauthbearer.client.credentials.client.id", user);
        config.put("sasl.oauthbearer.client.credentials.client.secret", password);
        config.put("sasl.login.callback.handler.class", PACKAGE + "oauthbearer.OAuthBearerLoginCallbackHandler");
        config.put("sasl.jaas.config", PACKAGE + "oauthbearer.OAuthBearerLoginModule required;");
    }
}
