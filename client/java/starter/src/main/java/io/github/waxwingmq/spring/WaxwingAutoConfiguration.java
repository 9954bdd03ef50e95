package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.ClientBuilder;
import io.github.waxwingmq.client.WaxwingClient;
import io.micrometer.observation.ObservationRegistry;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;
import org.springframework.util.function.SingletonSupplier;

/** Provides a {@link WaxwingClient} and a {@link WaxwingTemplate}, and runs the annotated methods. */
@AutoConfiguration(
        afterName = {
            "org.springframework.boot.autoconfigure.jackson.JacksonAutoConfiguration",
            "org.springframework.boot.jackson.autoconfigure.JacksonAutoConfiguration",
            "org.springframework.boot.jackson2.autoconfigure.Jackson2AutoConfiguration"
        })
@EnableConfigurationProperties(WaxwingProperties.class)
@Import({
    JsonConfiguration.Jackson3.class,
    JsonConfiguration.Jackson2.class,
    ActuatorConfiguration.Boot3Health.class,
    ActuatorConfiguration.Boot4Health.class,
    ActuatorConfiguration.Metrics.class
})
public class WaxwingAutoConfiguration {
    /** Spring calls this constructor. */
    public WaxwingAutoConfiguration() {}

    @Bean
    @ConditionalOnMissingBean
    WaxwingClient waxwingClient(
            WaxwingProperties properties,
            Environment environment,
            ObjectProvider<ObservationRegistry> observations,
            ObjectProvider<WaxwingClientCustomizer> customizers) {
        ClientBuilder builder = WaxwingClient.builder();
        String application = environment.getProperty("spring.application.name", "");
        if (!application.isEmpty()) {
            builder.name(application.substring(0, Math.min(application.length(), 128)));
        }

        properties.applyTo(builder);
        observations.ifUnique(registry -> builder.tracer(new ObservationTracer(registry)));
        customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
        return builder.build();
    }

    @Bean
    Bodies waxwingBodies(ObjectProvider<BodyConverter> converter) {
        return new Bodies(SingletonSupplier.of(converter::getObject));
    }

    @Bean
    Declarations waxwingDeclarations(
            WaxwingClient client, ObjectProvider<WaxwingTopic> topics, ObjectProvider<WaxwingGroup> groups) {
        return new Declarations(client, topics, groups);
    }

    @Bean
    @ConditionalOnMissingBean
    WaxwingTemplate waxwingTemplate(WaxwingClient client, Bodies bodies, Declarations declarations) {
        return new WaxwingTemplate(client, bodies, declarations::create);
    }

    @Bean
    WaxwingLifecycle waxwingLifecycle(
            WaxwingClient client,
            WaxwingProperties properties,
            Bodies bodies,
            ConfigurableListableBeanFactory beans,
            Environment environment,
            Declarations declarations) {
        return new WaxwingLifecycle(
                client, new EndpointScanner(beans, environment, properties.listener(), bodies), declarations);
    }
}
