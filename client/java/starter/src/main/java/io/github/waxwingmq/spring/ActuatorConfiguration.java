package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.ConnectionState;
import io.github.waxwingmq.client.WaxwingClient;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.time.Duration;
import java.time.Instant;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.actuate.autoconfigure.health.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;

/** The health indicator and the gauges, if the application has Actuator. Spring Boot 4 has moved the health API. */
final class ActuatorConfiguration {
    private static final String REASON = "reason";

    private ActuatorConfiguration() {}

    @ConditionalOnClass(org.springframework.boot.actuate.health.HealthIndicator.class)
    @ConditionalOnEnabledHealthIndicator("waxwing")
    static class Boot3Health {
        @Bean
        org.springframework.boot.actuate.health.HealthIndicator waxwingHealthIndicator(WaxwingLifecycle lifecycle) {
            return () -> lifecycle
                    .problem()
                    .map(reason -> org.springframework.boot.actuate.health.Health.down()
                            .withDetail(REASON, reason))
                    .orElseGet(org.springframework.boot.actuate.health.Health::up)
                    .build();
        }
    }

    @ConditionalOnClass(HealthIndicator.class)
    @org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator("waxwing")
    static class Boot4Health {
        @Bean
        HealthIndicator waxwingHealthIndicator(WaxwingLifecycle lifecycle) {
            return () -> lifecycle
                    .problem()
                    .map(reason -> Health.down().withDetail(REASON, reason))
                    .orElseGet(Health::up)
                    .build();
        }
    }

    @ConditionalOnClass(MeterBinder.class)
    static class Metrics {
        /** The client is looked up late, because it needs the observation registry, which needs the meter registry. */
        @Bean
        MeterBinder waxwingMeterBinder(ObjectProvider<WaxwingClient> client) {
            return registry -> {
                Gauge.builder(
                                "waxwing.connected",
                                () -> client.getObject().state() == ConnectionState.CONNECTED ? 1 : 0)
                        .description("1 while a broker has accepted the client, and otherwise 0")
                        .register(registry);
                Gauge.builder("waxwing.certificate.remaining", () -> secondsUntilExpiry(client.getObject()))
                        .description("Time until the certificate of the present connection expires")
                        .baseUnit("seconds")
                        .register(registry);
            };
        }

        private static double secondsUntilExpiry(WaxwingClient client) {
            return client.connectionInfo()
                    .map(info -> (double)
                            Duration.between(Instant.now(), info.expires()).toSeconds())
                    .orElse(Double.NaN);
        }
    }
}
