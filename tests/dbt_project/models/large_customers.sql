SELECT customer FROM {{ ref('revenue') }} WHERE total > (SELECT AVG(total) FROM {{ ref('revenue') }})
