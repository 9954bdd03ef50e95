package io.github.waxwingmq.spring;

import com.fasterxml.jackson.databind.ObjectMapper;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import tools.jackson.databind.json.JsonMapper;

/** Chooses the application's JSON mapper as the converter, unless it has defined its own. */
final class JsonConfiguration {
    private JsonConfiguration() {}

    /** This is imported first, so it wins if the application has both mappers. */
    @ConditionalOnClass(JsonMapper.class)
    static class Jackson3 {
        @Bean
        @ConditionalOnBean(JsonMapper.class)
        @ConditionalOnMissingBean
        BodyConverter waxwingJackson3Converter(JsonMapper mapper) {
            return new Jackson3Converter(mapper);
        }
    }

    @ConditionalOnClass(ObjectMapper.class)
    static class Jackson2 {
        @Bean
        @ConditionalOnBean(ObjectMapper.class)
        @ConditionalOnMissingBean
        BodyConverter waxwingJackson2Converter(ObjectMapper mapper) {
            return new Jackson2Converter(mapper);
        }
    }
}
